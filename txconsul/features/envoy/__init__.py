"""Envoy as the mesh's proxy: the data of proxies, their configuration, and the server that sends it."""
