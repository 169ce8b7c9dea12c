"""C{txconsul tls}."""
