"""Tests of L{txconsul.leader.acl}."""
