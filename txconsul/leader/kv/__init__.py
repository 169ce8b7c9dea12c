"""The leader's duties for keys and sessions."""
