"""Tests of L{txconsul.net.http_client}."""
