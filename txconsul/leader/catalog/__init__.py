"""The leader's duties for the catalog: members and their coordinates."""
