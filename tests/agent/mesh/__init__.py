"""Tests of L{txconsul.agent.mesh}."""
