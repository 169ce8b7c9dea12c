"""What Envoy, the built-in proxy and the Python client share: settings, and Envoy's format of messages."""
