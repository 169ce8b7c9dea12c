Twisted programs join the service mesh without a proxy, by the endpoint strings `mesh:web:tcp:8443` and `mesh:db:source=web`, and the httpx transports by `source=`.
