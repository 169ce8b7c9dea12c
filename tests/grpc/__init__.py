"""Tests of L{txconsul.grpc}."""
