"""The Envoy extensions of config entries. They are read once here, and applied by L{txconsul.xds.resource_changes}."""
