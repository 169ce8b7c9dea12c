"""C{txconsul troubleshoot}: find out from a running Envoy why it does not reach an upstream."""
