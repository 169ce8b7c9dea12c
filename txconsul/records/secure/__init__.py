"""The records of secured clusters."""
