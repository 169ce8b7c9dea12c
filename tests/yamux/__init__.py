"""Tests of L{txconsul.yamux}."""
