"""Rules about what should be there, and is not."""
