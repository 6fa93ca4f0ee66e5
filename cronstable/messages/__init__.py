"""What all notifiers share: the texts and the template variables of a message, and the rules for a receiver's answer.

Start at ``variables.py``. ``cronstable_daemon/engine/reporting`` decides which message is sent, and to whom.
"""
