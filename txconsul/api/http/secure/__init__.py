"""The routes of secured clusters. Consul has none of them."""
