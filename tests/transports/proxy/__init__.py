"""The transport C{proxy}."""
