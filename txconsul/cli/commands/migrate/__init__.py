"""C{txconsul migrate}."""
