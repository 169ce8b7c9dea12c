"""Tests of L{txconsul.language.go}."""
