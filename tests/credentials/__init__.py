"""Each credential can be replaced while each of its long-lived users is at work."""
