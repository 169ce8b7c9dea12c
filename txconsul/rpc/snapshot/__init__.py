"""Saving and restoring snapshots through the server port."""
