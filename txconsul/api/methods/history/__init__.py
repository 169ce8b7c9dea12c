"""The history of changes. Consul has none."""
