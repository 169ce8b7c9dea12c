"""Tests of L{txconsul.cli.commands}."""
