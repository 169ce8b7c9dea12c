"""Tests of L{txconsul.features.envoy.proxies}."""
