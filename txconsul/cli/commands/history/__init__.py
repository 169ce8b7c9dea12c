"""The commands C{history} and C{undo}."""
