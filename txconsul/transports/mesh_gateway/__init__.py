"""The transport C{mesh-gateway}: WAN federation through mesh gateways, as Consul does it."""
