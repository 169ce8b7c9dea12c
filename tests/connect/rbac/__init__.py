"""Tests of C{txconsul.connect.rbac}."""
