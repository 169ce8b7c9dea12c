"""Tests of L{txconsul.language.template}."""
