"""One function for each promise. It yields a kind and a text for each finding, and the name of an excuse or None."""
