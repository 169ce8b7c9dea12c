"""Tests of L{txconsul.agent.secure}."""
