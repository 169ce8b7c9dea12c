"""Tests of L{txconsul.agent.object_check}."""
