"""
The Envoy extensions of config entries. They are read once here, and applied by
L{txconsul.connect.envoy.resource_changes}.
"""
