"""Consul's HTTP API: the routes, and how a request becomes a call of a method."""
