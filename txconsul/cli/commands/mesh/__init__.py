"""C{txconsul connect}, C{config} and C{intention}."""
