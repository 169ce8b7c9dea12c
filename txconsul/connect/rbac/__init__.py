"""Turns intentions into Envoy's rules for role based access control, which the Python client applies too."""
