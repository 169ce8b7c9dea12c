"""What a server refuses when it gets more than it can do."""
