"""Simulates whole clusters deterministically in one process (layer 6). It is for tests, and is not installed."""
