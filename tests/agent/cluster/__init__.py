"""Tests with several agents in memory."""
