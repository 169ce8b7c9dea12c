"""Tests of L{txconsul.leader.mesh}."""
