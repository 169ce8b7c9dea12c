"""What every request passes: tokens, routing, blocking queries, cached reads and rate limits."""
