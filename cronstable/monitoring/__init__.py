"""What is measured and reported of runs."""
