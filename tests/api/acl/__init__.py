"""Tests of L{txconsul.api.acl}."""
