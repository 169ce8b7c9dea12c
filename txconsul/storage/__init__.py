"""Storage on disk: log, term and vote, snapshots."""
