"""Simulates client agents that restart while their servers do not work."""
