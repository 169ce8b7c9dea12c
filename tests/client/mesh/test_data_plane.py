"""A program in the mesh holds what it needs, is sent each change, and decides by itself."""

import os
from collections import Counter
from pathlib import Path

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from tests.agent.cluster.memory_mesh import ACL
from tests.client.mesh_programs import Greeter, Keeping, ProgramsTestCase
from tests.client.simulated import ClientTestCase
from txconsul.agent.mesh.subscription_values import SubscribedValue, SubscriptionReader
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.client import Client, MeshClientEndpoint
from txconsul.client.connection import Connection
from txconsul.client.mesh.admission import CallerAdmission
from txconsul.client.mesh.data_plane import UNUSED_SECONDS, UPGRADE_SECONDS, DataPlane, data_plane
from txconsul.client.mesh.inbound import REVIEW_SECONDS
from txconsul.client.mesh.lockout import CALLER_SECONDS
from txconsul.client.mesh.subscribed import Subscribed
from txconsul.client.mesh.subscriber import Subscriber
from txconsul.client.mesh.upstream_connections import POLL_SECONDS
from txconsul.records.mesh.subscriptions import DEFAULT_POLICY, INTENTIONS, LEAF, SUBSCRIPTIONS_MAX, MeshSubscription

WITHOUT_STREAMS = {"http_config": {"block_endpoints": ["/v1/txconsul/mesh/"]}}


class DataPlaneTestCase(ProgramsTestCase):
    def streams(self):
        """Return the number of open streams at the agent."""
        return len(self.agent.agent.context.agent.subscribe.__self__._streams)

    def record_requests(self):
        """Return a list that gets the path of each request to an agent, other than those of registrations."""
        paths, serve = [], APIDispatcher.__call__

        def record(api, request):
            if b"/check/update/" not in request.target:
                paths.append(request.target.partition(b"?")[0].decode())
            return serve(api, request)

        self.patch(APIDispatcher, "__call__", record)
        return paths

    def delete_token(self, service):
        accessor = self.ask("GET", f"acl/tokens?servicename={service}").json()[0]["AccessorID"]
        self.ask("DELETE", f"acl/token/{accessor}")
        del self.tokens[service]


@slow
class StreamTests(DataPlaneTestCase):
    def test_noRequests(self):
        """A new connection costs no request to the agent, also after an idle minute. Its report is periodic."""
        self.serve()
        self.assertWorks(endpoint := self.endpoint())
        paths = self.record_requests()
        self.cluster.advance(60)
        self.assertWorks(endpoint)
        self.assertWorks(self.endpoint())
        self.assertEqual([path for path in paths if "report-calls" not in str(path)], [])
        self.assertLessEqual(len(paths), 3)

    def test_oneConnection(self):
        """A process that serves and calls two services with one token has only one stream to the agent."""
        self.tokens = dict.fromkeys(("db", "web", "cache"), self.agent.configuration["acl"]["tokens"]["agent"])
        self.serve()
        self.serve("cache", 8444)
        for service in ("db", "cache"):
            self.assertWorks(self.endpoint(service))
        self.assertEqual(self.streams(), 1)

    def test_certificateAskedForLater(self):
        """
        An endpoint that subscribes to its target before it asks for its certificate connects, and logs no refusal of
        the token.
        """
        self.serve()
        endpoint = self.endpoint()
        subscriber = endpoint._subscriber
        endpoint._upstream.subscribe(subscriber.view())
        self.cluster.advance(0.1)
        self.assertWorks(endpoint)
        self.assertFalse(self.logged("refuses the token"))

    def test_notSharedBetweenTokens(self):
        """A client does not get the certificate that another token has read."""
        self.serve()
        self.assertWorks()
        self.assertNoConnection("'service:write' on \"web\"", MeshClientEndpoint(self.client("db"), "db", source="web"))

    def test_permissionOfEachValue(self):
        """The stream of one service has nothing of another that its token could not read by the other routes."""
        self.ask("PUT", "acl/policy", {"Name": "web", "Rules": 'service "web" { policy = "write" }'})
        self.tokens["web"] = self.ask("PUT", "acl/token", {"Policies": [{"Name": "web"}]}).json()["SecretID"]
        connection = self.client("web")._connection
        view = Subscriber(connection).view()
        keys = [MeshSubscription(kind=kind, name="db") for kind in (LEAF, INTENTIONS, DEFAULT_POLICY)]
        own, *others = [view.subscribe(key) for key in (MeshSubscription(kind=LEAF, name="web"), *keys)]
        self.cluster.advance(3)
        self.assertIn("CertPEM", own.value)
        self.assertEqual([(one.value, "Permission denied" in one.problem) for one in others], [(None, True)] * 3)

    def test_invalidRequests(self):
        """The agent responds with 400 to no subscriptions, to one of an unknown kind, and to more than the maximum."""
        leaf = {"Kind": "leaf", "Name": "web"}
        for subscriptions in ([], [leaf, {"Kind": "keys", "Name": "a"}], [leaf] * (SUBSCRIPTIONS_MAX + 1)):
            self.ask("POST", "txconsul/mesh/subscribe", {"Subscriptions": subscriptions}, status=400)

    def test_fork(self):
        """After a fork, seen as a new process ID, a connection gets a new data plane instead of the parent's."""
        connection = self.client("web")._connection
        parents = data_plane(connection)
        self.patch(os, "getpid", lambda: 0)
        self.assertIsNot(data_plane(connection), parents)

    def test_unused(self):
        """The stream to the agent stays open while unused, and is closed once C{UNUSED_SECONDS} have passed."""
        self.assertNoConnection("no healthy instance")
        self.cluster.advance(UNUSED_SECONDS - 20)
        self.assertEqual(self.streams(), 1)
        self.cluster.advance(40)
        self.assertEqual(self.streams(), 0)

    def test_closedClient(self):
        """Closing the client closes its stream to the agent."""
        self.assertNoConnection("no healthy instance", endpoint := self.endpoint())
        self.cluster.result(endpoint._client.close())
        self.cluster.advance(1)
        self.assertEqual(self.streams(), 0)

    def test_withoutAgent(self):
        """
        While the agent is down, connections in the mesh still work, and the server and the caller each log the outage
        once. After the agent's restart, a new intention that denies the caller takes effect.
        """
        self.serve()
        self.assertWorks(endpoint := self.endpoint())
        self.agent.kill()
        self.cluster.advance(30)
        self.assertWorks(endpoint)
        self.assertEqual(self.logged("The agent is away"), 2)
        self.agent.start()
        self.cluster.advance(10)
        self.deny("web", "db")
        self.assertRefused("the intention web => db denies it", endpoint)

    def test_certificateEnds(self):
        """
        While the agent is down, connections fail once the server's certificate has expired. If the caller's own has
        expired, the error says so.
        """
        port, _ = self.serve()
        self.assertWorks(endpoint := self.endpoint())
        self.agent.kill()
        port._admission.inbound.identity._now_utc = lambda: 2.0**40
        self.assertNoConnection("10.9.0.1:8443", endpoint)
        self.cluster["server1"].wall_offset = 100 * 3600  # the programs' host has its date
        self.assertNoConnection("the certificate of web has ended, and the agent is away", endpoint)

    def test_callersTokenRefused(self):
        """After the caller's token is deleted, its new connections fail with "ACL not found"."""
        self.serve()
        self.assertWorks(endpoint := self.endpoint())
        self.delete_token("web")
        self.cluster.advance(35)
        self.assertNoConnection("ACL not found", endpoint)

    def test_serversTokenRefused(self):
        """If an instance's token is refused, its callers get the next instance, and open connections stay."""
        _, refusing = self.serve()
        first = self.call(endpoint := self.endpoint())
        self.delete_token("db")
        self.serve(number=8444)
        self.claim("db", 8443)
        self.cluster.advance(35)
        for _ in range(6):
            self.assertWorks(endpoint)
        self.assertEqual((first.is_lost, len(refusing)), (False, 1))


class SubscriberTests(ClientTestCase):
    def test_fork(self):
        """A subscriber that a child has inherited leaves the parent's data plane."""
        subscriber = Subscriber(self.client._connection)
        parents = subscriber.plane
        self.patch(os, "getpid", lambda: 0)
        self.assertIsNot(subscriber.plane, parents)

    def test_otherAgent(self):
        """A subscriber follows its client to the data plane of another agent."""
        connection = self.client._connection
        subscriber, other = Subscriber(connection), self.cluster.add(server=False)
        before = subscriber.plane
        connection.move_to(connection.first_agent.settings._replace(address=f"{other.address}:8500"))
        self.assertIsNot(subscriber.plane, before)


class TokenFileTestCase(DataPlaneTestCase):
    """C{web} has called C{db}. Both have token files, and read them only after a refusal or for a new stream."""

    def setUp(self):
        super().setUp()
        self.without_timer = self.patch(DataPlane, "_keep_tidying", lambda plane: plane.runtime.sleep(0))
        self.files = {service: Path(self.mktemp()) for service in ("web", "db")}
        for service, file in self.files.items():
            file.write_text(self.token(service))
        self.serve()
        self.caller = self.endpoint()
        self.assertWorks(self.caller)

    def client(self, service):
        variables = {"CONSUL_HTTP_TOKEN_FILE": str(self.files[service])}
        return Client(f"{self.agent.address}:8500", network=self.host, environment=variables, idle_max=0)

    def replace_file(self, service):
        """Write a new token to the file of a service. Return the API's path of the old one."""
        accessor = self.ask("GET", f"acl/tokens?servicename={service}").json()[0]["AccessorID"]
        del self.tokens[service]
        self.files[service].write_text(self.token(service) + "\n")
        return f"acl/token/{accessor}"

    def record_withdrawals(self):
        """Return a list that gets each subscription whose value is withdrawn."""
        withdrawn, fail = [], Subscribed.fail

        def record(subscribed, problem, *, is_withdrawn):
            if is_withdrawn and subscribed.value is not None:
                withdrawn.append(subscribed.key)
            fail(subscribed, problem, is_withdrawn=is_withdrawn)

        self.patch(Subscribed, "fail", record)
        return withdrawn


class TokenFileMixin:
    def test_oldTokenDeleted(self):
        """
        If a token file is replaced and the old token deleted, connections still work, and neither the server nor the
        caller loses a subscribed value at any time.
        """
        withdrawn = self.record_withdrawals()
        for service in self.files:
            self.ask("DELETE", self.replace_file(service))
        self.cluster.advance(45)
        self.assertWorks(self.caller)
        self.assertEqual(withdrawn, [])

    def test_unchangedFile(self):
        """
        If the caller's token is deleted and its token file is not replaced, connections fail with "ACL not found".
        """
        self.delete_token("web")
        self.cluster.advance(35)
        self.assertNoConnection("ACL not found", self.caller)


@slow
class TokenFileTests(TokenFileMixin, TokenFileTestCase):
    def test_replacedAfterRefusal(self):
        """A server whose token was deleted accepts connections again soon after a new token is written to its file."""
        self.without_timer.restore()
        self.files["cache"] = file = Path(self.mktemp())
        file.write_text(self.token("cache"))
        self.serve("cache", 8444)
        self.delete_token("cache")
        self.cluster.advance(35)
        file.write_text(self.token("cache"))
        self.cluster.advance(15)
        self.assertWorks(self.endpoint("cache"))

    def test_newTokenRefusedToo(self):
        """If the caller's token is deleted and its file has an unknown token, connections fail with "ACL not found"."""
        self.files["web"].write_text("unknown")
        self.delete_token("web")
        self.cluster.advance(35)
        self.assertNoConnection("ACL not found", self.caller)

    def test_replacedWhileStreamOpens(self):
        """
        If an unknown token in the file is replaced while the stream is being opened, no subscribed value is withdrawn.
        """
        withdrawn, open_lines = self.record_withdrawals(), Connection.open_lines

        def replace_and_open(*arguments):
            self.files["web"].write_text(self.token("web"))
            return open_lines(*arguments)

        self.patch(Connection, "open_lines", replace_and_open)
        self.files["web"].write_text("unknown")
        self.assertNoConnection("no healthy instance", self.endpoint("other"))
        self.assertEqual(withdrawn, [])

    def test_oldTokenSeesNoInstances(self):
        """
        A caller switches to the new token in its file when ACLs hide all instances from the old one, and still
        connects.
        """
        caller = self.endpoint(consistency="consistent")
        self.ask("PUT", "acl/policy", {"Name": "no-nodes", "Rules": 'service_prefix "" { policy = "write" }'})
        self.ask("PUT", self.replace_file("web"), {"Policies": [{"Name": "no-nodes"}]})
        self.cluster.advance(35)
        self.assertWorks(caller)


@slow
class OlderAgentTokenFileTests(TokenFileMixin, TokenFileTestCase):
    settings = WITHOUT_STREAMS


class ClosingMixin:
    """Open connections end when the intentions deny their caller, and for no other reason."""

    def open_connections(self):
        """Return a connection of C{web} and one of C{api}, which has an intention of its own."""
        self.write("service-intentions", "db", Sources=[{"Name": "api", "Action": "allow"}])
        self.serve()
        return self.call(), self.call(self.endpoint(source="api"))

    def lost_after(self, callers, seconds=REVIEW_SECONDS + 0.5):
        self.cluster.advance(seconds)
        return [caller.is_lost for caller in callers]

    def test_denied(self):
        """A new intention that denies C{web} closes the open connection of C{web}, but not that of C{api}."""
        callers = self.open_connections()
        self.write("service-intentions", "*", Sources=[{"Name": "web", "Action": "deny"}])
        self.assertEqual(self.lost_after(callers), [True, False])

    def test_allowDeleted(self):
        """Deleting the intention that allows C{api} closes the open connection of C{api}, but not that of C{web}."""
        callers = self.open_connections()
        self.ask("DELETE", "config/service-intentions/db")
        self.assertEqual(self.lost_after(callers), [False, True])


@slow
class ClosingTests(ClosingMixin, DataPlaneTestCase):
    def test_createdAgain(self):
        """An open connection stays if the intention that allows it is deleted and created again within 0.3 seconds."""
        callers = self.open_connections()
        self.ask("DELETE", "config/service-intentions/db")
        self.cluster.advance(0.3)
        self.write("service-intentions", "db", Sources=[{"Name": "api", "Action": "allow"}])
        self.assertEqual(self.lost_after(callers), [False, False])

    def test_restartsWithoutStoredData(self):
        """Open connections stay if the servers are down and the agent restarts without its cached data."""
        callers = self.open_connections()
        for agent in self.cluster.agents.values():
            agent.kill()
        self.agent.cache_disk.contents.clear()
        self.agent.start()
        self.assertEqual(self.lost_after(callers, 40), [False, False])

    def test_olderStoredIntentions(self):
        """Open connections stay if a restarted agent first sends an older, empty list of intentions from its cache."""
        callers, read = self.open_connections(), SubscriptionReader.read

        async def read_stored(reader, wanted, min_index):
            if wanted.kind == INTENTIONS and not min_index:
                return SubscribedValue(b"[]", 2, True)
            return await read(reader, wanted, min_index + 1000 * (wanted.kind == INTENTIONS))

        self.patch(SubscriptionReader, "read", read_stored)
        self.agent.kill()
        self.agent.start()
        self.assertEqual(self.lost_after(callers, 10), [False, False])


@slow
class OlderAgentTests(ClosingMixin, DataPlaneTestCase):
    """The agent has no route for streams, as with Consul."""

    settings = WITHOUT_STREAMS

    def test_failedReview(self):
        """
        If the agent is unreachable when an open connection is to be checked against the intentions, the connection
        stays. Once the agent is back, the check is repeated and closes the denied connection.
        """
        callers = self.open_connections()
        self.ask("DELETE", "config/service-intentions/db")
        self.cluster.advance(0.6)
        self.cluster.part(["programs"], ["client1", "server1"])
        self.assertEqual(self.lost_after(callers, 12), [False, False])
        self.cluster.mend()
        self.assertEqual(self.lost_after(callers, 15), [False, True])

    def test_asksForEachConnection(self):
        """With an agent that has no streams, a server sends one authorization request for each incoming connection."""
        self.serve()
        paths = self.record_requests()
        self.assertWorks()
        self.assertRefused("Default behavior configured by ACLs", self.endpoint(source="other"))
        self.assertEqual(paths.count("/v1/agent/connect/authorize"), 2)

    def test_droppedRoots(self):
        """A caller closes a connection from before a drop of old roots, although it does not watch them."""
        self.patch(CallerAdmission, "_close", lambda admission, transports: None)
        self.serve()
        caller = self.call()
        run_ca(self, self.cluster, self.agent, *LOCK_OUT, token=ACL["tokens"]["agent"])
        self.cluster.advance(POLL_SECONDS + CALLER_SECONDS + 1)
        self.assertTrue(caller.is_lost)

    def test_callerKeepsNoConnection(self):
        """With an agent that has no streams, a caller leaves no polling request running after it has connected."""
        self.serve()
        self.assertWorks(endpoint := self.endpoint())
        self.assertEqual(endpoint._subscriber.plane._polls, {})

    def test_newInstance(self):
        """
        With an agent that has no streams, an endpoint that found no instance connects as soon as one is registered.
        """
        self.assertNoConnection("no healthy instance", endpoint := self.endpoint())
        self.serve()
        self.assertWorks(endpoint)

    def test_withoutAgent(self):
        """If an agent without streams is down, new connections to its server in the mesh fail."""
        self.serve()
        self.assertWorks(endpoint := self.endpoint())
        self.agent.kill()
        self.cluster.advance(1)
        self.assertNoConnection("10.9.0.1:8443", endpoint)

    def test_upgradeAndDowngrade(self):
        """
        A server stops asking the agent to authorize each connection once the agent has streams, and asks again after
        the agent has lost them.
        """
        self.serve()
        paths = self.record_requests()
        for settings, questions in (({"http_config": {}}, 0), (WITHOUT_STREAMS, 1)):
            self.agent.kill()
            self.agent.configuration |= settings
            self.agent.start()
            self.cluster.advance(UPGRADE_SECONDS / 4)
            paths.clear()
            self.assertWorks()
            self.assertEqual(paths.count("/v1/agent/connect/authorize"), questions)


class RoutingMixin:
    def serve_versions(self):
        """Start two versions of C{db}, and the service C{other}."""
        self.servers = {
            "1": self.serve(meta={"version": "1"}),
            "2": self.serve(number=8444, meta={"version": "2"}),
            "other": self.serve("other", 8445),
        }

    def reached(self, count, **arguments):
        """Make some connections, and count them by their servers."""
        self.cluster.advance(1)
        endpoint = self.endpoint(**arguments)
        endpoint._upstream._random.seed(1)
        for _ in range(count):
            self.cluster.result(endpoint.connect(Keeping(Greeter)))
        self.cluster.advance(1)
        return Counter(name for name, (_, made) in self.servers.items() for protocol in made if protocol.heard)

    def test_splitAndFailover(self):
        """Connections go to the subsets by their weights. Those of a subset without instances fail over."""
        self.serve_versions()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        subsets = {f"v{number}": {"Filter": f"Service.Meta.version == {number}"} for number in (1, 2, 3)}
        self.write("service-resolver", "db", Subsets=subsets, Failover={"v3": {"Service": "other"}})
        splits = [{"Weight": weight, "ServiceSubset": name} for name, weight in (("v1", 0), ("v2", 80), ("v3", 20))]
        self.write("service-splitter", "db", Splits=splits)
        reached = self.reached(20)
        self.assertEqual([name for name, _ in reached.most_common()], ["2", "other"])


@slow
class RoutingTests(RoutingMixin, DataPlaneTestCase):
    def test_redirect(self):
        """
        By default, all connections follow a resolver's redirect to the service C{other}. An instance of C{db}
        that is falsely registered as C{other} gets none.
        """
        self.serve_versions()
        self.claim("other", 8443)
        self.write("service-resolver", "db", Redirect={"Service": "other"})
        self.assertEqual(self.reached(6), {"other": 6})

    def test_turnedOff(self):
        """With C{routing=False}, connections ignore a resolver's redirect."""
        self.serve_versions()
        self.write("service-resolver", "db", Redirect={"Service": "other"})
        self.assertNotIn("other", self.reached(4, routing=False))

    def test_newAndDeletedResolver(self):
        """An endpoint follows a resolver from when it is written until it is deleted."""
        self.serve_versions()
        endpoint, counts = self.endpoint(), []
        for change in (
            lambda: None,
            lambda: self.write("service-resolver", "db", Redirect={"Service": "other"}),
            lambda: self.ask("DELETE", "config/service-resolver/db"),
        ):
            change()
            self.cluster.advance(1)
            self.assertWorks(endpoint)
            counts.append(len(self.servers["other"][1]))
        self.assertEqual(counts, [0, 1, 1])

    def test_redirectBehindRouter(self):
        """Connections follow a redirect also if the service has a router."""
        self.serve_versions()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.write("service-resolver", "db", Redirect={"Service": "other"})
        self.write("service-router", "db", Routes=[{"Match": {"HTTP": {"PathPrefix": "/old"}}}])
        self.assertEqual(self.reached(4), {"other": 4})

    def test_redirectToPeer(self):
        """The error for a service that is redirected to a cluster peer names that cause."""
        self.serve_versions()
        self.write("service-resolver", "db", Redirect={"Service": "db", "Peer": "east"})
        self.assertNoConnection("redirected to a cluster peer", self.endpoint())

    def test_noWarningWithoutEntries(self):
        """No warning about ignored routing is logged for a service that has no routing entries."""
        self.serve_versions()
        self.reached(2)
        self.assertEqual(self.logged("ignore"), 0)


@slow
class OlderAgentRoutingTests(RoutingMixin, DataPlaneTestCase):
    settings = WITHOUT_STREAMS
