"""Tests of L{txconsul.agent.logs}."""
