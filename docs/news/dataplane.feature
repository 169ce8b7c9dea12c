Servers configure proxies that are only in the catalog, and spread them among themselves, so Consul Dataplane and Consul on Kubernetes work without client agents.
