"""Tests of L{txconsul.rpc.snapshot}."""
