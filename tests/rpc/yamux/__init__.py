"""Tests of L{txconsul.rpc.yamux}."""
