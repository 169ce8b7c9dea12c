"""Tests of C{txconsul.cli.objects}."""
