"""Tests of L{txconsul.rpc_api}."""
