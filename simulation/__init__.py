"""Simulates whole clusters deterministically in one process. It is for tests, and is not installed."""
