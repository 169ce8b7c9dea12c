"""Tests of the Raft driver."""
