"""Tests of C{txconsul.agent.ca_rotation}."""
