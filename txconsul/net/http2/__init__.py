"""The protocol HTTP/2, for the HTTPS port, gRPC and checks."""
