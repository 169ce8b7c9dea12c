"""Health checks: one class for each type, and the runner that repeats them."""
