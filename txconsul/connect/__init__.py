"""The service mesh without I/O: the CA, discovery chains, and Envoy's configuration."""
