"""The queries of each kind of proxy. Their results are the snapshots of L{txconsul.connect.envoy.kinds}."""
