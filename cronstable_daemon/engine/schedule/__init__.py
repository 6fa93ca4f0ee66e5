"""The timer. It makes an attempt for each due occurrence and each @reboot job. Start at ``scheduler.py``."""
