"""The cron language: fields, calendar, clock changes, and expressions in words."""
