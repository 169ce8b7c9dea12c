"""C{txconsul acl}."""
