"""Tests of C{txconsul.agent.memory}."""
