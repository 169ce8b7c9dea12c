"""Tests of L{txconsul.agent.grpc_services}."""
