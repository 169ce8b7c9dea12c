"""The built-in CA, and the JWT and Kubernetes auth methods."""
