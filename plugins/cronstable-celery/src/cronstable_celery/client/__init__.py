"""The client process, in which Celery and the user's app run. The daemon never imports this package."""
