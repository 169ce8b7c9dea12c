"""Tests of L{txconsul.endpoints.acl}."""
