"""The agent's part of the service mesh: leaf certificates, and the configuration of its proxies."""
