"""The types of the HTTP API. ``web`` builds them, and ``remote`` reads them. See README.md."""
