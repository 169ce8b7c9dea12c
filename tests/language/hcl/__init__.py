"""Tests of L{txconsul.language.hcl}."""
