"""The resources of each kind of proxy, composed from L{txconsul.connect.envoy.builders}."""
