"""C{txconsul operator replace-secrets}. The leaders do the work; the command begins it, and reports on it."""
