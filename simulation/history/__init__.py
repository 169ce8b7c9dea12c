"""The check of the history of changes, for the world of whole agents."""
