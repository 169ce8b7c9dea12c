"""Replaces all secrets of a secured cluster after a leak, under faults."""
