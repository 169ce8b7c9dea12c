With Envoy, a changed intention of an HTTP, HTTP/2 or gRPC service applies to the next request, also on open connections, and closes none.
