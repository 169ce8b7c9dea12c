"""Tests with real traffic through real Envoys. L{tests.mesh.harness} has what they share."""
