"""Tests of L{txconsul.agent.doctor}."""
