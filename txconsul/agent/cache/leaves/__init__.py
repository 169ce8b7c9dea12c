"""The certificates of an agent's services: their keys, their renewal, and their copies on disk."""
