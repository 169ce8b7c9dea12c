"""Values in config entries that would stop a server."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster

ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}


def with_number(number: int) -> list[tuple[str, dict[str, object]]]:
    """Return kinds and fields that have this number where Consul has 32 bits."""
    return [
        ("service-defaults", {"UpstreamConfig": {"Defaults": {"PassiveHealthCheck": {"MaxFailures": number}}}}),
        (
            "service-resolver",
            {"LoadBalancer": {"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": number}}},
        ),
        ("ingress-gateway", {"Defaults": {"MaxConnections": number}}),
        ("http-route", {"Rules": [{"Filters": {"RetryFilter": {"RetryOnStatusCodes": [number]}}}]}),
    ]


class EntryValueTests(SynchronousTestCase):
    """A server with ACLs."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(configuration={"acl": ACL})
        self.cluster.start()
        self.addCleanup(self.cluster.stop)

    def put(self, path: str, body: dict[str, object], token: str = "root") -> str:
        """Return the text of the response to a write."""
        return self.cluster["server1"].ask("PUT", path, body, {"X-Consul-Token": token}).text.strip()

    def write(self, kind: str, fields: dict[str, object], token: str = "root") -> str:
        """Write an entry, and return the text of the response."""
        return self.put("/v1/config", {"Kind": kind, "Name": "web", **fields}, token)

    def test_keyNeedsPermission(self) -> None:
        """A private key is parsed only for a token that may write it."""
        self.assertIn("Permission denied", self.write("inline-certificate", {"PrivateKey": "x"}, "anonymous"))
        self.assertIn("failed to parse", self.write("inline-certificate", {"PrivateKey": "x"}))

    def test_narrowNumbers(self) -> None:
        """A number is refused if it exceeds the bits of its field in Consul."""
        for kind, fields in with_number(2**32):
            self.assertIn("out of range", self.write(kind, fields))
        ring = {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 2**32, "MaximumRingSize": 2**32}}
        for kind, fields in (*with_number(2**32 - 1), ("service-resolver", {"LoadBalancer": ring, "Hash": 2**40})):
            self.assertEqual(self.write(kind, fields), "true")

    def test_nullInList(self) -> None:
        """A list of objects must not contain null."""
        jwt = {"JWT": {"Providers": [None]}}
        permission = {"Action": "allow", "HTTP": {"PathPrefix": "/"}}
        for fields in (
            {"Sources": [{"Name": "a", "Action": "allow"}], **jwt},
            {"Sources": [{"Name": "a", "Permissions": [permission | jwt]}]},
        ):
            self.assertIn("Providers[0] is null", self.write("service-intentions", fields))
        path = "/v1/connect/intentions/exact?source=a&destination=web"
        self.assertIn("Permissions[1] is null", self.put(path, {"Permissions": [permission, None]}))
