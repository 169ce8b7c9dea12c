"""Proxies that have no agent and connect to a server, as Consul Dataplane does."""
