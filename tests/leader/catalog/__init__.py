"""Tests of L{txconsul.leader.catalog}."""
