"""The resources that Envoy gets, and their order, with a simulated Envoy."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.reading import pieces, versions
from txconsul.connect.proxies.envoy_protobuf import (
    CLUSTER,
    ENDPOINT,
    FILTER,
    LISTENER,
    ROUTE,
    SECRET,
    encode_message,
    typed,
)
from txconsul.errors import BadRequest
from txconsul.features.envoy.resources.builders.clusters import aggregate
from txconsul.features.envoy.resources.delta import NAMES_MAX, NODE_BYTES_MAX, Deltas, read_request
from txconsul.features.envoy.resources.resource import Resource, Resources, encode_resource


def configuration(clusters: dict[str, int], listeners: dict[str, int], authorizing: str = "") -> Resources:
    """
    Return resources with a version number: endpoints for each cluster, routes for each listener.

    @param authorizing: the listener that applies intentions.
    """
    eds = {"type": "EDS", "eds_cluster_config": {}}
    return {
        CLUSTER: {
            name: encode_resource(CLUSTER, {"name": name, "alt_stat_name": str(one), **eds})
            for name, one in clusters.items()
        },
        ENDPOINT: {
            name: encode_resource(ENDPOINT, {"cluster_name": name, "endpoints": [{}] * one})
            for name, one in clusters.items()
        },
        LISTENER: {f"{name}:1.2.3.4:5": listener(name, one, name == authorizing) for name, one in listeners.items()},
        ROUTE: {
            name: encode_resource(ROUTE, {"name": name, "virtual_hosts": [{}] * one}) for name, one in listeners.items()
        },
    }


def listener(name: str, one: int, authorizes: bool, routes: str = "") -> Resource:
    """Return a listener with routes."""
    served = typed("HttpConnectionManager", stat_prefix=str(one), rds={"route_config_name": routes or name})
    message = {"name": f"{name}:1.2.3.4:5", "filter_chains": [{"filters": [{"name": "http", "typed_config": served}]}]}
    return encode_resource(LISTENER, message, authorizes=authorizes)


def talking(deltas: Deltas) -> Envoy:
    """Return an Envoy that is connected to this."""
    return Envoy(lambda request: deltas.handle_request(read_request(request)))


def listen(envoy: Envoy, deltas: Deltas, patience: int = 1000) -> None:
    """Receive responses until there are none."""
    while patience and (response := deltas.next()) is not None:
        patience -= 1
        envoy.hear(response)


def in_full(resources: Resources) -> dict[str, dict[str, Any]]:
    """Return all resources, as Envoy should have them."""
    deltas = Deltas()
    envoy = talking(deltas)
    deltas.change(resources)
    listen(envoy, deltas)
    return envoy.has


SOME = st.dictionaries(st.sampled_from("abc"), st.integers(0, 2), max_size=3)


class DeltasTests(SynchronousTestCase):
    """See L{Deltas}."""

    def setUp(self) -> None:
        """Create an Envoy with a cluster and a listener."""
        self.deltas = Deltas()
        self.envoy = talking(self.deltas)
        self.assertIsNone(self.deltas.next())
        self.change({"a": 1}, {"x": 1})

    def change(self, clusters: dict[str, int], listeners: dict[str, int]) -> None:
        """Change the configuration, and notify Envoy."""
        self.deltas.change(configuration(clusters, listeners))
        listen(self.envoy, self.deltas)

    def ask(self, url: str, **fields: Any) -> str:
        """Send another request. @return: the error that it reports."""
        return self.deltas.handle_request(read_request(encode_message("DeltaDiscoveryRequest", type_url=url, **fields)))

    def test_order(self) -> None:
        """Clusters are sent before the listeners that use them; then there is nothing more to send."""
        self.assertEqual(self.envoy.received, [CLUSTER, ENDPOINT, LISTENER, ROUTE])
        self.assertIsNone(self.deltas.next())

    def test_changes(self) -> None:
        """Only changed resources are sent."""
        self.envoy.received.clear()
        self.deltas.change({**configuration({"a": 1}, {"x": 1}), ENDPOINT: configuration({"a": 2}, {})[ENDPOINT]})
        listen(self.envoy, self.deltas)
        self.assertEqual(self.envoy.received, [ENDPOINT])
        self.assertEqual(self.envoy.has[ENDPOINT], {"a": {"cluster_name": "a", "endpoints": [{}, {}]}})

    def test_changedCluster(self) -> None:
        """A changed cluster is sent with its endpoints, even if they are unchanged, since Envoy waits for them."""
        self.envoy.received.clear()
        self.change({"a": 1}, {"x": 1})
        self.assertEqual(self.envoy.received, [])
        self.deltas.change({**configuration({"a": 1}, {"x": 2}), CLUSTER: configuration({"a": 2}, {})[CLUSTER]})
        listen(self.envoy, self.deltas)
        self.assertEqual(self.envoy.received, [CLUSTER, ENDPOINT, LISTENER, ROUTE])

    def test_takenAwayLast(self) -> None:
        """A cluster is removed after the listeners that use it."""
        self.envoy.received.clear()
        self.change({"b": 1}, {"x": 2})
        self.assertEqual(self.envoy.received[0], CLUSTER)
        self.assertEqual(self.envoy.received[-3:], [LISTENER, ROUTE, CLUSTER])
        self.assertEqual([*self.envoy.has[CLUSTER]], ["b"])

    def test_removalWaits(self) -> None:
        """A cluster stays while the listeners or routes that no longer use it cannot be sent."""
        for url in (LISTENER, ROUTE):
            self.change({"a": 1}, {"x": 1})
            self.deltas.change({**configuration({"a": 1}, {"x": 1}), url: configuration({}, {"x": 2})[url]})
            delayed = self.deltas.next()
            self.change({"b": 1}, {"x": 3})
            self.assertIn("a", self.envoy.has[CLUSTER])
            self.envoy.hear(delayed)
            listen(self.envoy, self.deltas)
            self.assertNotIn("a", self.envoy.has[CLUSTER])

    def test_aggregateWaits(self) -> None:
        """A cluster becomes an aggregate cluster only when Envoy has accepted the members with their endpoints."""
        resources = configuration({"b": 1, "c": 1}, {"x": 1})
        resources[CLUSTER]["a"] = encode_resource(CLUSTER, {"name": "a", **aggregate("a", ["b", "c"])})
        self.deltas.change(resources)
        sent = []
        while (response := self.deltas.next()) is not None:
            sent += [(pieces(response)[0], name) for name in pieces(response)[1]]
            self.envoy.hear(response)
        self.assertEqual(sent, [(CLUSTER, "b"), (CLUSTER, "c"), (ENDPOINT, "b"), (ENDPOINT, "c"), (CLUSTER, "a")])

    def test_warmingKeepsEndpoints(self) -> None:
        """A cluster that was sent gets its endpoints even if it is no longer needed, since routes still lead to it."""
        self.deltas.change(configuration({"a": 2}, {"x": 1}))
        self.envoy.hear(self.deltas.next())
        self.deltas.change(configuration({"b": 1}, {"x": 2}))
        url, found, gone, _ = pieces(self.deltas.next())
        self.assertEqual((url, [*found], gone), (ENDPOINT, ["a"], []))

    def test_refused(self) -> None:
        """A rejected resource is reported, and only sent again after a change."""
        self.deltas.change(configuration({"a": 1}, {"x": 2}))
        url, _, _, nonce = pieces(self.deltas.next())
        self.assertEqual(self.ask(url, response_nonce=nonce, error_detail={"message": "no such port"}), "no such port")
        self.envoy.received.clear()
        listen(self.envoy, self.deltas)
        self.assertNotIn(LISTENER, self.envoy.received)
        self.change({"a": 1}, {"x": 3})
        self.assertIn(LISTENER, self.envoy.received)

    def listen_rejecting(self, *invalid: str) -> int:
        """Receive responses, and reject those that have one of these resources. @return: the number of responses."""
        count = 0
        while (response := self.deltas.next()) is not None:
            count += 1
            self.assertLess(count, 100)
            url, resources, _, nonce = pieces(response)
            if resources.keys() & {*invalid}:
                self.ask(url, response_nonce=nonce, error_detail={"message": "invalid"})
            else:
                self.envoy.hear(response)
        return count

    def test_refusedWithOthers(self) -> None:
        """
        If Envoy rejects responses because of one invalid cluster and one invalid listener, it still gets the other 199
        new clusters, the other listener and the removals, in fewer than 40 responses.
        """
        self.change({"a": 1}, {"x": 1, "y": 1})
        names = {f"n{number}": 1 for number in range(200)}
        self.deltas.change(configuration({"a": 1, **names}, {"x": 2, "z": 2}))
        self.assertLess(self.listen_rejecting("z:1.2.3.4:5", "n77"), 40)
        del names["n77"]
        self.assertEqual(self.envoy.has, in_full(configuration({"a": 1, **names}, {"x": 2})))

    def test_refusedIntentions(self) -> None:
        """
        If Envoy rejects the new version of a listener that applies intentions, that listener is removed until the next
        change. Another rejected listener stays.
        """
        self.change({"a": 1}, {"x": 1, "y": 1})
        self.deltas.change(configuration({"a": 1}, {"x": 2, "y": 2}, "x"))
        self.listen_rejecting("x:1.2.3.4:5", "y:1.2.3.4:5")
        self.assertEqual([*self.envoy.has[LISTENER]], ["y:1.2.3.4:5"])
        self.change({"a": 1}, {"x": 3, "y": 3})
        self.assertEqual(len(self.envoy.has[LISTENER]), 2)

    def test_refusedRestriction(self) -> None:
        """
        If Envoy rejects the new version of a listener whose extension can refuse traffic, the old version is removed.
        """
        name = "x:1.2.3.4:5"
        restricted = listener("x", 2, False)._replace(is_restricted=True)
        self.deltas.change({**configuration({"a": 1}, {"x": 2}), LISTENER: {name: restricted}})
        self.listen_rejecting(name)
        self.assertEqual(self.envoy.has[LISTENER], {})

    def test_refusedAfterChange(self) -> None:
        """If Envoy rejects a listener that has changed again in the meantime, it still gets the newer version."""
        self.deltas.change(configuration({"a": 1}, {"x": 2}, "x"))
        nonce = pieces(self.deltas.next())[3]
        self.deltas.change(configuration({"a": 1}, {"x": 3}, "x"))
        self.ask(LISTENER, response_nonce=nonce, error_detail={"code": 3})
        listen(self.envoy, self.deltas)
        self.assertEqual(self.envoy.has, in_full(configuration({"a": 1}, {"x": 3})))

    def test_intentionsDoNotWait(self) -> None:
        """While Envoy has not accepted a cluster, such as one whose name it cannot resolve, it gets new intentions."""
        self.change({"a": 1}, {"x": 1, "y": 1})
        self.deltas.change(configuration({"a": 1, "b": 1}, {"x": 2, "y": 2}, "x"))
        self.assertEqual(pieces(self.deltas.next())[0], CLUSTER)
        self.assertEqual([*pieces(self.deltas.next())[1]], ["x:1.2.3.4:5"])
        self.assertEqual([*pieces(self.deltas.next())[1]], ["x"])
        self.assertIsNone(self.deltas.next())

    def test_routesOfIntentionsDoNotWait(self) -> None:
        """The routes of a listener with new intentions are sent while Envoy has not yet accepted a new cluster."""
        resources = {**configuration({"a": 1, "b": 1}, {"x": 1, "new": 1})}
        resources[LISTENER] = {"x:1.2.3.4:5": listener("x", 2, True, routes="new")}
        self.deltas.change(resources)
        self.assertEqual(pieces(self.deltas.next())[0], CLUSTER)
        listen(self.envoy, self.deltas)
        self.assertEqual(self.envoy.has[ROUTE]["new"]["name"], "new")

    def test_secretsDoNotWait(self) -> None:
        """
        A secret is sent while Envoy has not yet accepted a new cluster, and so is its renewal, without any other
        resource.
        """
        resources = configuration({"a": 1, "b": 1}, {"x": 1})
        for number, key in enumerate(("old", "new")):
            secret = {"name": "leaf", "tls_certificate": {"private_key": {"inline_string": key}}}
            self.deltas.change({**resources, SECRET: {"leaf": encode_resource(SECRET, secret)}})
            if not number:
                self.assertEqual(pieces(self.deltas.next())[0], CLUSTER)
                self.ask(SECRET, resource_names_subscribe=["leaf"])
            url, found, _, nonce = pieces(self.deltas.next())
            self.assertEqual((url, found), (SECRET, {"leaf": secret}))
            self.ask(SECRET, response_nonce=nonce)
            self.assertIsNone(self.deltas.next())

    def test_refusedBackAgain(self) -> None:
        """If the configuration changes back after Envoy has rejected a listener, the earlier version is sent again."""
        self.deltas.change(configuration({"a": 1}, {"x": 2}))
        self.ask(LISTENER, response_nonce=pieces(self.deltas.next())[3], error_detail={"code": 3})
        self.deltas.change(configuration({"a": 1}, {"x": 1}))
        self.assertEqual([*pieces(self.deltas.next())[1]], ["x:1.2.3.4:5"])

    def test_restarted(self) -> None:
        """A restarted agent answers all names that Envoy subscribes to, even if Envoy has them."""
        had = {url: versions(response) for url, response in self.responses(configuration({"a": 1}, {"x": 1})).items()}
        self.deltas = Deltas()
        self.deltas.change(configuration({"a": 1}, {"x": 1}))
        self.ask(ENDPOINT, initial_resource_versions=had[ENDPOINT], resource_names_subscribe=["a", "gone"])
        _, found, gone, nonce = pieces(self.deltas.next())
        self.assertEqual(([*found], gone), (["a"], ["gone"]))
        self.ask(ENDPOINT, response_nonce=nonce)
        self.ask(CLUSTER, initial_resource_versions=had[CLUSTER])
        self.assertEqual(pieces(self.deltas.next())[1:3], ({}, []))

    def responses(self, resources: Resources) -> dict[str, bytes]:
        """Return the first responses to a new Envoy, by type."""
        deltas, found = Deltas(), {}
        envoy = talking(deltas)
        deltas.change(resources)
        while (response := deltas.next()) is not None:
            found[pieces(response)[0]] = response
            envoy.hear(response)
        return found

    def test_nothing(self) -> None:
        """With an empty configuration, Envoy still gets one response for clusters and one for listeners."""
        self.deltas = Deltas()
        self.envoy = talking(self.deltas)
        self.change({}, {})
        self.assertEqual(self.envoy.received, [CLUSTER, LISTENER])
        self.assertIsNone(self.deltas.next())

    def test_subscribedAgain(self) -> None:
        """A repeated subscription is answered each time, also with a wildcard."""
        for url, name in ((CLUSTER, "a"), (ENDPOINT, "a"), (LISTENER, "x:1.2.3.4:5"), (ROUTE, "x")):
            self.ask(url, resource_names_subscribe=[name, "none"])
            found_url, found, gone, nonce = pieces(self.deltas.next())
            self.assertEqual((found_url, [*found], gone), (url, [name], ["none"]))
            self.ask(url, response_nonce=nonce)
            listen(self.envoy, self.deltas)

    def test_calledAgain(self) -> None:
        """An Envoy that reconnects sends its resources, and gets the changes and removals since then."""
        first = Deltas()
        talking(first)
        first.change(configuration({"a": 1, "b": 1}, {}))
        had = versions(first.next())
        self.deltas = Deltas()
        self.deltas.change(configuration({"a": 1, "c": 1}, {}))
        self.ask(CLUSTER, initial_resource_versions=had)
        _, found, gone, nonce = pieces(self.deltas.next())
        self.assertEqual(([*found], gone), (["c"], []))
        self.ask(CLUSTER, response_nonce=nonce)
        _, found, gone, _ = pieces(self.deltas.next())
        self.assertEqual(([*found], gone), ([], ["b"]))

    def test_absent(self) -> None:
        """A missing resource is reported once."""
        self.ask(ENDPOINT, resource_names_subscribe=["b"])
        self.assertEqual(pieces(self.deltas.next())[1:3], ({}, ["b"]))
        self.assertIsNone(self.deltas.next())

    def test_otherKinds(self) -> None:
        """Unsupported types get no response."""
        self.ask("type.googleapis.com/envoy.service.runtime.v3.Runtime", resource_names_subscribe=["x"])
        self.assertIsNone(self.deltas.next())

    @slow
    def test_tooMany(self) -> None:
        """The number of subscribed names is limited."""
        with self.assertRaises(BadRequest):
            for some in range(20):
                self.ask(ENDPOINT, resource_names_subscribe=[f"{some} {one}" for one in range(NAMES_MAX // 5)])

    def test_namesCountedFirst(self) -> None:
        """A request with too many subscriptions, ended subscriptions or versions is refused before it is handled."""
        for empty_name in (b"\x1a\0", b"\x22\0", b"\x2a\0"):
            start = encode_message("DeltaDiscoveryRequest", type_url=ENDPOINT)
            self.assertEqual(read_request(start + empty_name * NAMES_MAX).type_url, ENDPOINT)
            self.assertRaises(BadRequest, read_request, empty_name * (NAMES_MAX + 1))

    def test_largeNode(self) -> None:
        """The size of the node is limited, also if it comes in several parts."""
        half = encode_message("DeltaDiscoveryRequest", node={"id": "a" * (NODE_BYTES_MAX // 2 - 4)})
        self.assertTrue(read_request(half * 2).node.id)
        for data in (half * 3, b"\x0a\0" * (NAMES_MAX + 1)):
            self.assertIn("a node of more than", str(self.assertRaises(BadRequest, read_request, data)))

    @given(st.lists(st.tuples(SOME, SOME, st.integers(0, 4)), min_size=1, max_size=6))
    def test_anyChanges(self, changes: list[tuple[dict[str, int], dict[str, int], int]]) -> None:
        """After any changes, however far Envoy is behind, it has exactly all resources in the end."""
        deltas = Deltas()
        envoy = talking(deltas)
        for clusters, listeners, patience in changes:
            deltas.change(configuration(clusters, listeners))
            listen(envoy, deltas, patience)
        listen(envoy, deltas)
        there = configuration(clusters, listeners)
        self.assertEqual(envoy.has, in_full(there))
        self.assertEqual(
            {url: {*some} for url, some in envoy.has.items() if url not in (FILTER, SECRET)},
            {url: {*some} for url, some in there.items()},
        )

    @given(st.binary(max_size=60))
    def test_anyBytes(self, data: bytes) -> None:
        """Any bytes are a request or refused."""
        try:
            request = read_request(data)
        except BadRequest:
            return
        Deltas().handle_request(request)


OLD, NEW = "old:1.2.3.4:5", "new:1.2.3.4:5"


def at_one_port(*names: str) -> dict[str, Resource]:
    """Return listeners that all have the address C{1.2.3.4:5}."""
    address = {"socket_address": {"address": "1.2.3.4", "port_value": 5}}
    return {name: encode_resource(LISTENER, {"name": name, "address": address}) for name in names}


class ReplacedListenerTests(SynchronousTestCase):
    """A gateway's listener is removed, and another one gets its address."""

    def setUp(self) -> None:
        """Create the state of a gateway's Envoy."""
        self.deltas = Deltas()
        self.deltas.keeps_ports_open = True

    def change_with_cluster(self, before: dict[str, Resource], after: dict[str, Resource]) -> bytes:
        """Change Envoy's listeners and add a cluster. Return the response with that cluster, which Envoy lacks yet."""
        self.envoy = talking(self.deltas)
        self.deltas.change({LISTENER: before})
        listen(self.envoy, self.deltas)
        self.deltas.change({**configuration({"a": 1}, {}), LISTENER: after})
        response = self.deltas.next()
        self.assertEqual(pieces(response)[0], CLUSTER)
        return response

    def test_oneResponse(self) -> None:
        """The removal waits for the new listener's cluster, and comes in one response with that listener."""
        clusters = self.change_with_cluster(at_one_port(OLD), at_one_port(NEW))
        self.assertIsNone(self.deltas.next())
        self.envoy.hear(clusters)
        self.envoy.hear(self.deltas.next())  # the endpoints
        _, found, gone, _ = pieces(self.deltas.next())
        self.assertEqual(([*found], gone), ([NEW], [OLD]))

    def test_sidecar(self) -> None:
        """A sidecar's listener is removed at once, even if a new one gets its address."""
        self.deltas.keeps_ports_open = False
        self.change_with_cluster(at_one_port(OLD), at_one_port(NEW))
        self.assertEqual(pieces(self.deltas.next())[1:3], ({}, [OLD]))

    def test_alreadySent(self) -> None:
        """A removal does not wait if the other listener with that address has already been sent."""
        self.change_with_cluster(at_one_port(OLD, NEW), at_one_port(NEW))
        self.assertEqual(pieces(self.deltas.next())[1:3], ({}, [OLD]))

    def test_withoutAddress(self) -> None:
        """A removal does not wait for a listener without a port, even if the removed name ends with a colon."""
        self.change_with_cluster(at_one_port("old:"), {"new": encode_resource(LISTENER, {"name": "new"})})
        self.assertEqual(pieces(self.deltas.next())[1:3], ({}, ["old:"]))

    def test_beforeSubscription(self) -> None:
        """No listener waits to be replaced before Envoy has subscribed to listeners."""
        self.deltas.change({LISTENER: at_one_port(NEW)})
        self.assertEqual(self.deltas.replaced_listeners(), set())

    def test_subscribedByName(self) -> None:
        """No listener waits to be replaced once a client that subscribes only to the old one has got its removal."""
        request = encode_message("DeltaDiscoveryRequest", type_url=LISTENER, resource_names_subscribe=[OLD])
        self.deltas.handle_request(read_request(request))
        self.deltas.change({LISTENER: at_one_port(NEW)})
        _, _, gone, nonce = pieces(self.deltas.next())
        request = encode_message("DeltaDiscoveryRequest", type_url=LISTENER, response_nonce=nonce)
        self.deltas.handle_request(read_request(request))
        self.assertEqual((gone, self.deltas.next(), self.deltas.replaced_listeners()), ([OLD], None, set()))
