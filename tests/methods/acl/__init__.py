"""Tests of L{txconsul.methods.acl}."""
