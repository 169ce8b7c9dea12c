"""Tests of C{txconsul.features.envoy.dataplane}."""
