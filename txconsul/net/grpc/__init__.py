"""A gRPC server and client on HTTP/2."""
