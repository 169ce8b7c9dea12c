"""Tests of C{txconsul.agent.mesh}."""
