"""Tests of L{txconsul.leader.kv}."""
