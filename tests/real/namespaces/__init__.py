"""Real agents and proxies in network namespaces, from which no other machine can be reached."""
