"""The queries of each kind of proxy. Their results are the snapshots of L{txconsul.features.envoy.resources.kinds}."""
