"""Tests of C{txconsul.agent.routing}."""
