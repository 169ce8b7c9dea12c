"""Snapshots that the leader takes on a schedule, verifies, and stores outside of the data directory."""
