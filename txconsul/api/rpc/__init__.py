"""Consul's RPC and gRPC methods: their bodies on the wire, and how they reach the door."""
