Envoy runs as an API gateway, with HTTP and TCP routes, filters, and inline or file certificates that rotate without closing connections.
