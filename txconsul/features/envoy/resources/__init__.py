"""Computes Envoy's configuration as a proxy of the mesh: pure functions from the proxy's state to its resources."""
