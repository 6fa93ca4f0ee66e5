"""Executes the commands of operators: start, rerun, cancel, pause, resume and drain."""
