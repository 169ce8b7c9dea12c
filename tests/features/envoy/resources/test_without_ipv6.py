"""The clusters of extensions for an Envoy whose kernel has no IPv6."""

from twisted.trial.unittest import SynchronousTestCase

from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.reading import pieces
from tests.features.envoy.resources.snapshots import configuration, found, known
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, LISTENER
from txconsul.features.envoy.resources.called_clusters import ACCESS_LOG, AUTHORIZER
from txconsul.features.envoy.resources.delta import Deltas, read_request
from txconsul.records.catalog.services import EnvoyExtension

#: The words of Envoy 1.36.
REASON = "Error adding/updating cluster(s) x: malformed IP address: ::1. Consider setting resolver_name"


class WithoutIPv6Tests(SynchronousTestCase):
    def setUp(self):
        self.deltas = Deltas()
        self.envoy = Envoy(lambda request: self.deltas.handle_request(read_request(request)))
        self.reason, self.rejections = REASON, 0

    def configure(self, uri, name="ext-authz"):
        """Give the proxy an extension with this target. Its Envoy rejects each response that has C{::1}."""
        one = EnvoyExtension(name=f"builtin/{name}", arguments={"Config": {"GrpcService": {"Target": {"URI": uri}}}})
        self.deltas.change(configuration(known(envoy_extensions=(one,))).resources)
        while (response := self.deltas.next()) is not None:
            url, _, _, nonce = pieces(response)
            if url == CLUSTER and b"::1" in response:
                self.rejections += 1
                self.envoy.say(url, response_nonce=nonce, error_detail={"message": self.reason})
            else:
                self.envoy.hear(response)

    def addresses(self, cluster):
        sockets = found(self.envoy.has[CLUSTER][cluster], "socket_address")
        return [(socket["address"], socket["port_value"]) for socket in sockets]

    def test_authorizer(self):
        """An authorizer at C{localhost} keeps its address of IPv4, and no rejection is left for the doctor."""
        self.configure("localhost:9191")
        self.assertEqual((self.addresses(AUTHORIZER), self.deltas.has_rejected()), ([("127.0.0.1", 9191)], False))

    def test_collector(self):
        """A collector of logs at C{localhost} keeps its address of IPv4."""
        self.configure("localhost:4317", "otel-access-logging")
        self.assertEqual(self.addresses(ACCESS_LOG), [("127.0.0.1", 4317)])

    def test_beforeListeners(self):
        """Envoy has the corrected cluster before it gets a listener, so that no request fails meanwhile."""
        self.configure("localhost:9191")
        received = self.envoy.received
        self.assertNotIn(CLUSTER, received[received.index(LISTENER) :])

    def test_remembered(self):
        """A later target causes no further rejection."""
        self.configure("localhost:9191")
        self.configure("localhost:9192")
        self.assertEqual((self.addresses(AUTHORIZER), self.rejections), ([("127.0.0.1", 9192)], 1))

    def test_explicitAddress(self):
        """The target C{::1} is not replaced by another address, and counts as rejected."""
        self.configure("::1:9191")
        self.assertEqual((AUTHORIZER in self.envoy.has[CLUSTER], self.deltas.has_rejected()), (False, True))

    def test_otherReason(self):
        """The address C{::1} stays if Envoy rejects a cluster for another reason."""
        self.reason = REASON.replace("::1", "::1:x")
        self.configure("localhost:9191")
        self.assertNotIn(AUTHORIZER, self.envoy.has[CLUSTER])
