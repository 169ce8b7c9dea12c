"""Tests of L{txconsul.agent.introspection}."""
