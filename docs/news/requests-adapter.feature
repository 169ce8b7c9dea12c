Programs that use `requests` can call services by name with `ConsulAdapter`, with `source=` also in the mesh.
