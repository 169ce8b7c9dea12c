"""Thin links, firewalls that forget connections, and servers that only some agents reach."""
