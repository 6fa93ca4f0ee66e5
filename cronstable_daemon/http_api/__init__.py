"""The requests, answers and refusals of the HTTP API, which ``web`` and ``remote`` share. See README.md."""
