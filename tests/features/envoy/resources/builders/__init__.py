"""Tests of C{txconsul.features.envoy.resources.builders}."""
