"""Tests of C{txconsul.cli.commands.operator}."""
