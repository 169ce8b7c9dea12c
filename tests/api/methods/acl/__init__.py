"""Tests of L{txconsul.api.methods.acl}."""
