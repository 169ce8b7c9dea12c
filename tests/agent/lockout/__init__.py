"""Tests of C{txconsul.agent.lockout}."""
