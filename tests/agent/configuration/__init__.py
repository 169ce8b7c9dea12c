"""Tests of L{txconsul.agent.configuration}."""
