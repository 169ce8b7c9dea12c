"""Tests of C{txconsul.records.acl}."""
