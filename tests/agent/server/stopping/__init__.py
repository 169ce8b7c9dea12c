"""Tests of C{txconsul.agent.server.stopping}."""
