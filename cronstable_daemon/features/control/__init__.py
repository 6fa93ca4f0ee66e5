"""Executes the commands of operators, such as start, cancel, pause and drain. Start at ``commands.py``."""
