"""The leader's duties for cluster peering."""
