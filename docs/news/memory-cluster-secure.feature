Tests can make a secured cluster with `MemoryCluster(secure=True)`.
