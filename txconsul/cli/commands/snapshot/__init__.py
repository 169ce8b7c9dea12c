"""C{txconsul snapshot}."""
