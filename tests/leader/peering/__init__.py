"""Tests of L{txconsul.leader.peering}."""
