"""Tests of L{txconsul.state.acl}."""
