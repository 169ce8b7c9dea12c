"""Tests of tokens at an agent."""
