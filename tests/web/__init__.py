"""Tests of L{txconsul.client.web}."""
