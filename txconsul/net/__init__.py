"""Sockets, TLS, HTTP and gRPC."""
