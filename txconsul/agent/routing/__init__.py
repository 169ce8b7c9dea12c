"""Which server an agent calls, in its own datacenter and across the WAN."""
