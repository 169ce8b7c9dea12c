"""C{txconsul troubleshoot}: find out why an Envoy does not reach an upstream, and which ports are open."""
