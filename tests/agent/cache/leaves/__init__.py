"""Tests of C{txconsul.agent.cache.leaves}."""
