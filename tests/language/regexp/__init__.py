"""Tests of L{txconsul.language.regexp}."""
