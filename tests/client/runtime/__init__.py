"""Tests of C{txconsul.client.runtime}."""
