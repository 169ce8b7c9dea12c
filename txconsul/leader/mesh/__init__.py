"""The leader's duties for the service mesh."""
