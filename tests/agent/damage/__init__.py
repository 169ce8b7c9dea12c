"""Agents whose files are missing, damaged or from elsewhere."""
