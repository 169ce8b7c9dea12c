"""Tests of L{txconsul.agent.calls}."""
