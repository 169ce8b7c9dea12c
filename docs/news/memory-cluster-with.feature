`MemoryCluster` is a context manager, and `Conditions` can be imported from `txconsul.testing`.
