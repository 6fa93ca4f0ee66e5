"""``cronstable import ofelia``."""
