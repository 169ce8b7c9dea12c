"""An agent's information about itself, without secrets."""

import json
from typing import Any

from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.introspection.agent_self import xds
from txconsul.agent.monitoring.debug_config import debug_config, without_secrets
from txconsul.configuration.agent_configuration import AgentConfiguration


class IdentityTests(ConfigurationTestCase):
    """C{/v1/agent/self}."""

    def test_proxyPorts(self) -> None:
        """
        The agent reports its TLS gRPC port for xDS only if C{tls.grpc} has a certificate. Otherwise it reports the
        plain port, or no xDS port if that is disabled.
        """
        for ports, wanted in (
            ({"grpc": 8502, "grpc_tls": -1}, 8502),
            ({"grpc": 8502, "grpc_tls": 8503}, 8502),
            ({"grpc": -1, "grpc_tls": 8503}, None),
        ):
            it = self.configuration({"ports": ports})
            shown = xds(it)
            self.assertEqual(None if shown is None else shown["Port"], wanted)
        it = self.configuration(
            {"ports": {"grpc": 8502, "grpc_tls": 8503}, "tls": {"grpc": {"cert_file": "a", "key_file": "b"}}}
        )
        shown = xds(it)
        assert shown is not None
        self.assertEqual((shown["Port"], shown["Ports"]), (8503, {"Plaintext": 8502, "TLS": 8503}))

    def test_secrets(self) -> None:
        """Secrets of the configuration are hidden at any depth."""
        secret = "pUqJrVyVRj5jsiYEkMtFQYfWyJIv4s3XkvDwy7Cu5s0="
        it = self.configuration(
            {
                "encrypt": secret,
                "retry_join": [f"provider=aws region=x secret_access_key={secret}"],
                "services": [{"name": "a", "token": secret, "check": {"ttl": "9s", "token": secret}}],
                "acl": {"tokens": {"default": secret, "initial_management": secret}},
                "connect": {"ca_config": {"private_key": secret}},
                "snapshot_agent": {"aws_storage": {"access_key_id": secret, "secret_access_key": secret}},
            }
        )
        shown = debug_config(it, "an-id")
        self.assertNotIn(secret, json.dumps(shown))
        self.assertEqual(shown["RetryJoinLAN"], ["provider=aws region=x secret_access_key=hidden"])
        self.assertEqual((shown["EncryptKey"], shown["NodeID"]), ("hidden", "an-id"))

    def test_settings(self) -> None:
        """
        Settings have Consul's names, durations and addresses Consul's format, and flags with a secret word in their
        name are shown.
        """
        shown = debug_config(self.configuration({"dns_config": {"node_ttl": "90s", "service_ttl": {"*": "5s"}}}), "")
        self.assertEqual((shown["DNSNodeTTL"], shown["DNSServiceTTL"]), ("1m30s", {"*": "5s"}))
        self.assertEqual(shown["HTTPAddrs"], ["tcp://127.0.0.1:8500"])
        self.assertEqual(shown["DNSAddrs"], ["tcp://127.0.0.1:8600", "udp://127.0.0.1:8600"])
        self.assertIs(shown["ACLTokenReplication"], False)
        self.assertEqual(shown["ACLResolverSettings"]["ACLTokenTTL"], "30s")
        self.assertEqual(list(shown), sorted(shown))

    def test_hidden(self) -> None:
        """
        L{without_secrets} replaces strings under keys such as C{Token} or C{ApiKey} with "hidden", also in a list.
        Numbers and nested objects with harmless keys stay.
        """
        self.assertEqual(
            without_secrets({"Tokens": 5, "ApiKey": "x", "Token": [{"a": "b"}, "c"]}),
            {"Tokens": 5, "ApiKey": "hidden", "Token": [{"a": "b"}, "hidden"]},
        )

    def configuration(self, values: dict[str, Any]) -> AgentConfiguration:
        """Return an agent's configuration in development mode."""
        return self.load("-dev", f"-config-file={self.write('a.json', json.dumps(values))}")
