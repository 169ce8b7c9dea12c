"""A secured cluster that restores snapshots after credentials were replaced."""
