"""Tests of how an agent starts, reloads and stops."""
