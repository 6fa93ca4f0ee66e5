"""The part of the role that runs on a node. It uses only the standard library, and runs on Python 3.9 too."""
