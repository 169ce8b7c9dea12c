"""Servers that are stopped by signals, and hand their client agents over, under random faults."""
