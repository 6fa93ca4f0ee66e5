"""Decides when jobs run: due occurrences, missed runs, pauses and @reboot jobs."""
