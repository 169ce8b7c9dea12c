"""The public gRPC methods with a stream of responses."""

from tests import slow
from tests.agent.grpc_services.calling import ROOT, UNKNOWN, GRPCTestCase, Responses
from tests.agent.grpc_services.messages import WATCH_ROOTS, WATCH_SERVERS
from txconsul.agent.grpc_services.broadcast import AUTHORIZE_SECONDS
from txconsul.net.grpc.server import StatusCode

#: Client agents keep for so many seconds what they know of a token (C{acl.token_ttl}).
TOKEN_SECONDS = 30


def addresses(responses: Responses) -> list[list[str]]:
    """The sorted addresses in each response of C{WatchServers}."""
    return [sorted(server.address for server in message.servers) for message in responses.messages]


@slow
class WatchServersTests(GRPCTestCase):
    """C{WatchServers}."""

    @slow
    def test_changes(self) -> None:
        """The servers are sent at once, and again only when one fails or joins."""
        self.start(clients=0)
        watched, lost = self.follower, self.leader
        responses = self.open(watched, WATCH_SERVERS, self.token_for("web")["SecretID"])
        self.cluster.advance(0.1)
        everyone = [server.address for server in self.cluster.servers]
        self.assertEqual(addresses(responses), [everyone])
        self.assertEqual(
            {(server.id, server.version) for server in responses.messages[0].servers},
            {(server.node_id, "1.21.4") for server in self.cluster.servers},
        )
        self.cluster.advance(100)
        lost.kill()
        self.cluster.advance(60)
        lost.start()
        self.cluster.advance(60)
        others = [address for address in everyone if address != lost.address]
        self.assertEqual((addresses(responses), responses.status), ([everyone, others, everyone], None))

    @slow
    def test_cutOff(self) -> None:
        """A server that has lost all others still names them, since its clients may reach them."""
        self.start(clients=0)
        alone = self.follower
        responses = self.open(alone, WATCH_SERVERS, ROOT)
        self.cluster.part([alone.name], [server.name for server in self.cluster.servers if server is not alone])
        self.cluster.advance(120)
        self.assertEqual(addresses(responses)[-1], [server.address for server in self.cluster.servers])
        self.assertNotIn([alone.address], addresses(responses))

    def test_order(self) -> None:
        """
        C{WatchServers} varies the order of the servers: across 20 calls, each of the three servers comes first at least
        once.
        """
        self.start(clients=0)
        calls = [self.open(self.leader, WATCH_SERVERS, ROOT) for _ in range(20)]
        self.cluster.advance(1)
        self.assertEqual(len({call.messages[0].servers[0].id for call in calls}), 3)

    def test_wan(self) -> None:
        """C{WatchServers} returns a server's WAN address if the request sets C{wan}, and otherwise its LAN address."""
        self.start(1, 0, advertise_addr_wan="192.0.2.1")
        lan, wan = (self.open(self.leader, WATCH_SERVERS, ROOT, wan=wan) for wan in (False, True))
        self.cluster.advance(1)
        self.assertEqual((addresses(lan), addresses(wan)), ([[self.leader.address]], [["192.0.2.1"]]))


class WatchRootsTests(GRPCTestCase):
    """C{WatchRoots}."""

    @slow
    def test_rotation(self) -> None:
        """The roots are sent at once, and again after a rotation."""
        self.start()
        calls = [self.open(agent, WATCH_ROOTS, ROOT) for agent in (self.follower, self.cluster["client1"])]
        self.cluster.advance(700)
        before = self.http("GET", "connect/ca/roots")
        self.http("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.cluster.advance(1)
        after = self.http("GET", "connect/ca/roots")
        for call in calls:
            self.assertEqual(len(call.messages), 2)
            for message, expected in zip(call.messages, (before, after), strict=True):
                self.assertEqual(message.active_root_id, expected["ActiveRootID"])
                self.assertEqual(message.trust_domain, expected["TrustDomain"])
                self.assertEqual(
                    [(root.id, root.root_cert, root.active, [*root.intermediate_certs]) for root in message.roots],
                    [
                        (it["ID"], it["RootCert"], it["Active"], it["IntermediateCerts"] or [])
                        for it in expected["Roots"]
                    ],
                )
        rotated = {root.active: root.rotated_out_at.seconds > 0 for root in calls[0].messages[1].roots}
        self.assertEqual(rotated, {True: False, False: True})

    def test_disabled(self) -> None:
        """
        With the service mesh disabled, C{WatchRoots} fails with C{FAILED_PRECONDITION} at each agent, also when
        repeated.
        """
        self.start(1, connect={"enabled": False})
        for agent in [*self.cluster.agents.values()] * 2:
            self.assertStatus(StatusCode.FAILED_PRECONDITION, agent, WATCH_ROOTS, ROOT)


@slow
class TokenTests(GRPCTestCase):
    """Streams need a valid token for as long as they last."""

    def test_refused(self) -> None:
        """A stream with the anonymous token or an unknown one gets nothing."""
        self.start()
        for secret in ("", UNKNOWN):
            self.assertStatus(StatusCode.UNAUTHENTICATED, self.follower, WATCH_SERVERS, secret)
            for agent in (self.leader, self.follower, self.cluster["client1"]):
                self.assertStatus(StatusCode.UNAUTHENTICATED, agent, WATCH_ROOTS, secret)

    @slow
    def test_deleted(self) -> None:
        """The streams of a deleted token end, and the others go on."""
        self.start()
        token = self.token_for("web")
        places = [(self.leader, WATCH_SERVERS), (self.follower, WATCH_SERVERS), (self.follower, WATCH_ROOTS)]
        places.append((self.cluster["client1"], WATCH_ROOTS))
        ending, lasting = (
            [self.open(agent, method, secret) for agent, method in places] for secret in (token["SecretID"], ROOT)
        )
        self.cluster.advance(20)
        self.http("DELETE", f"acl/token/{token['AccessorID']}")
        self.cluster.advance(AUTHORIZE_SECONDS + 1)
        self.assertEqual([call.status for call in ending[:3]], [StatusCode.UNAUTHENTICATED] * 3)
        self.cluster.advance(TOKEN_SECONDS)
        self.assertEqual(ending[3].status, StatusCode.UNAUTHENTICATED)
        self.assertEqual([(call.status, len(call.messages)) for call in lasting], [(None, 1)] * 4)

    def test_noMessageAfterDeletion(self) -> None:
        """
        If the CA's roots change right after a stream's token is deleted, the stream ends with C{UNAUTHENTICATED} and
        does not get the new roots.
        """
        self.start(1, 0)
        token = self.token_for("web")
        call = self.open(self.leader, WATCH_ROOTS, token["SecretID"])
        self.cluster.advance(1)
        self.http("DELETE", f"acl/token/{token['AccessorID']}")
        self.http("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.cluster.advance(1)
        self.assertEqual((call.status, len(call.messages)), (StatusCode.UNAUTHENTICATED, 1))

    def test_cancelled(self) -> None:
        """
        Three C{WatchRoots} streams share one blocking query, which ends when all are cancelled and starts again for new
        streams.
        """
        self.start(1, 0)
        assert self.leader.agent is not None
        context = self.leader.agent.context
        idle = context.blocking
        for _ in range(2):
            calls = [self.open(self.leader, WATCH_ROOTS, ROOT) for _ in range(3)]
            self.cluster.advance(1)
            self.assertEqual(([len(call.messages) for call in calls], context.blocking), ([1, 1, 1], idle + 1))
            for call in calls:
                call.call.cancel()
            self.cluster.advance(1)
            self.assertEqual(context.blocking, idle)
