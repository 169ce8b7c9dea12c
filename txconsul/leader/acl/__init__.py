"""The leader's duties for ACLs."""
