"""C{txconsul kv}."""
