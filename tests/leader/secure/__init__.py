"""Tests of L{txconsul.leader.secure}."""
