"""The resources of each kind of proxy, composed from L{txconsul.features.envoy.resources.builders}."""
