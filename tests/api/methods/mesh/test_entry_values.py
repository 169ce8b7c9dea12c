"""Values in config entries that would stop a server."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster

ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}


def with_limits(number: int) -> list[tuple[str, dict[str, object]]]:
    """Return kinds and fields that have this number in each limit and count with 32 bits."""
    counts = dict.fromkeys(("MaxFailures", "Consecutive5xx", "ConsecutiveGatewayFailure"), number)
    health = {"PassiveHealthCheck": counts}
    limits = dict.fromkeys(("MaxConnections", "MaxPendingRequests", "MaxConcurrentRequests"), number) | health
    return [
        (
            "service-defaults",
            {"Protocol": "http", "UpstreamConfig": {"Defaults": health, "Overrides": [{"Name": "a", **health}]}},
        ),
        (
            "service-resolver",
            {"LoadBalancer": {"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": number}}},
        ),
        ("service-router", {"Routes": [{"Destination": {"NumRetries": number}}]}),
        ("ingress-gateway", {"Defaults": limits, "Listeners": [{"Port": 80, "Services": [{"Name": "a", **limits}]}]}),
        ("http-route", {"Rules": [{"Filters": {"RetryFilter": {"NumRetries": number}}}]}),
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

    def test_hugeLimits(self) -> None:
        """A limit or count beyond its 32 bits is stored as their maximum."""
        for number in (2**32, 2**62):
            for kind, fields in with_limits(number):
                self.assertEqual(self.write(kind, fields), "true")
                stored = self.cluster["server1"].ask("GET", f"/v1/config/{kind}/web?token=root").text
                self.assertEqual(stored.count(str(2**32 - 1)), str(fields).count(str(number)), kind)

    def test_hugeLimitAtBootstrap(self) -> None:
        """A bootstrap entry with a huge limit is written."""
        entry = {"Kind": "ingress-gateway", "Name": "gate", "Defaults": {"MaxConnections": 9_999_999_999}}
        cluster = MemoryCluster(configuration={"config_entries": {"bootstrap": [entry]}}).start()
        self.addCleanup(cluster.stop)
        cluster.advance(1)
        stored = cluster["server1"].ask("GET", "/v1/config/ingress-gateway/gate").json()
        self.assertEqual(stored["Defaults"]["MaxConnections"], 2**32 - 1)

    def test_otherNumbers(self) -> None:
        """A status code that does not fit into 32 bits is refused, and the largest one that fits is accepted."""
        for number, result in ((2**32, "out of range"), (2**32 - 1, "true")):
            rule = {"Filters": {"RetryFilter": {"RetryOnStatusCodes": [number]}}}
            self.assertIn(result, self.write("http-route", {"Rules": [rule]}))

    def test_wideNumbers(self) -> None:
        """A resolver is accepted with ring sizes and a hash that need more than 32 bits."""
        ring = {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 2**32, "MaximumRingSize": 2**32}}
        self.assertEqual(self.write("service-resolver", {"LoadBalancer": ring, "Hash": 2**40}), "true")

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
