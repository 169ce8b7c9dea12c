"""Tests of L{txconsul.door}."""
