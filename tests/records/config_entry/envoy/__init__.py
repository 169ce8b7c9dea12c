"""Tests of L{txconsul.records.config_entry.envoy}."""
