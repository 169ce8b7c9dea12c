"""Tests of L{txconsul.api.rpc}."""
