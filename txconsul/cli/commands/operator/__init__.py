"""C{txconsul operator}."""
