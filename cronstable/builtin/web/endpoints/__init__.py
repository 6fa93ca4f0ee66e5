"""The routes of the web API and what answers them."""
