"""Tests of L{txconsul.agent.dial_out}."""
