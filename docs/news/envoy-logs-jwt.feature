Envoy proxies write access logs, verify JWTs for intentions, serve exposed checks, and take prepared queries as upstreams.
