In the mesh, requests and httpx send their URL's scheme in `X-Forwarded-Proto`, work if gevent patches later, raise only
their own errors for TLS, and say so if a service is behind a terminating gateway.
