"""Tests of C{txconsul.connect.proxies}."""
