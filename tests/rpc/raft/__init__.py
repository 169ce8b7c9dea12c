"""Tests of L{txconsul.rpc.raft}."""
