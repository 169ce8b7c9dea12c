"""Collects the data of each proxy, and keeps it current."""
