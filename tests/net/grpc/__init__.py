"""Tests of L{txconsul.net.grpc}."""
