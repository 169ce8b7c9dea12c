"""Tests of L{txconsul.net.tls}."""
