"""
The Envoy extensions of config entries. They are read once here, and applied by
L{txconsul.features.envoy.resources.resource_changes}.
"""
