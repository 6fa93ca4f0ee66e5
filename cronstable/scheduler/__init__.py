"""What is due, missed or paused."""
