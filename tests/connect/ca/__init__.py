"""Tests of C{txconsul.connect.ca}."""
