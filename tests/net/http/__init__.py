"""Tests of L{txconsul.net.http}."""
