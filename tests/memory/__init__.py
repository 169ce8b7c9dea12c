"""Nothing in an agent grows with what has been deleted."""
