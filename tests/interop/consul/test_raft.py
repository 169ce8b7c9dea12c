"""
Raft with a real Consul server: it follows ours, votes for ours, leads ours.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
from typing import Any
from urllib.error import HTTPError

from twisted.internet.defer import gatherResults

from tests.interop.consul_server import ID, LARGE, ConsulServerTestCase
from tests.rpc.connections import no_tls
from tests.rpc.raft_wires import Heard
from tests.waiting import eventually
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    VoteReply,
)
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.raft.transport import RaftTransport
from txconsul.rpc.server_port_protocols import FirstByte

_INTENTION = "/v1/connect/intentions/exact?source=web&destination=db"
#: What is asked of a leader, one after the other; it refuses four.
ENTRIES: list[tuple[str, str, Any]] = [
    *(
        ("PUT", "/v1/config", entry)
        for entry in (
            {"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]},  # refused: no HTTP
            {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http", "a": [1, {"b": None}]}},
            {
                "Kind": "service-resolver",
                "Name": "web",
                "Subsets": {"v1": {"OnlyPassing": True}},
                "ConnectTimeout": "3s",
            },
            {"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100, "ServiceSubset": "v1"}]},
            {"Kind": "service-resolver", "Name": "web"},  # refused: the subset is in use
            {"Kind": "service-router", "Name": "api", "Routes": [{"Destination": {"Service": "web", "NumRetries": 3}}]},
            {"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": True}},
            {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "*", "Consumers": [{"Peer": "p"}]}]},
            {"Kind": "service-defaults", "Name": "db", "Protocol": "tcp", "Meta": {"b": "1", "a": "2"}},
        )
    ),
    ("PUT", _INTENTION, {"Action": "allow"}),
    ("PUT", _INTENTION.replace("web", "%2A"), {"Action": "deny", "Description": "nobody else"}),
    ("PUT", _INTENTION, {"Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]}),  # refused: db uses TCP
    ("POST", "/v1/connect/intentions", {"SourceName": "a", "DestinationName": "older", "Action": "allow"}),
    ("DELETE", _INTENTION, None),
    ("DELETE", "/v1/config/proxy-defaults/global", None),  # refused: chains need HTTP
    ("DELETE", "/v1/config/service-router/api", None),
]


class ConsulRaftTests(ConsulServerTestCase):
    """A server of theirs, and two of ours."""

    async def test_answers(self) -> None:
        """
        Consul's Raft server rejects entries from an unknown leader with an old term and tells it the current term. It
        also refuses that sender's pre-vote and vote requests.
        """
        await self.start_real(bootstrap=True)
        await self.put("led", b"1")
        heard = Heard()
        transport = RaftTransport(
            "stranger",
            "127.0.0.1:1",
            dial=lambda address, protocol, _: Dialer(self.network, no_tls).dial(
                Peer("", address), FirstByte.RAFT, protocol
            ),
            clock=self.network.clock,
            accepts=lambda sender: True,
        )
        transport.consensus = heard
        self.addCleanup(transport.close)
        for message in (
            AppendEntries(1, "127.0.0.1:1", 0, 0, 0, (), 1),
            AppendEntries(1, "127.0.0.1:1", 5, 1, 0, (), 2),
            RequestPreVote(99, 1 << 40, 98, 3),
            RequestVote(99, "127.0.0.1:1", 1 << 40, 98, round=4),
            TimeoutNow(1),
        ):
            transport.send(ID, self.real.address, message)
        await eventually(lambda: len(heard.messages) == 4)
        answers = {getattr(message, "round", 0): message for _, message in heard.messages}
        one, two, three, four = [answers[number] for number in (1, 2, 3, 4)]
        assert isinstance(one, AppendEntriesReply) and isinstance(two, AppendEntriesReply)
        self.assertEqual((one.success, two.success), (False, False))
        self.assertGreater(one.term, 1)
        self.assertGreater(one.last_log, 2)
        assert isinstance(three, PreVoteReply) and isinstance(four, VoteReply)
        self.assertEqual((three.granted, four.granted), (False, False))
        self.assertEqual(heard.missing, [])

    async def test_itFollowsOurs(self) -> None:
        """Consul's server gets our leader's snapshot and log entries, and counts for the quorum."""
        ours = await self.start_ours()
        leader = await self.leader(ours)
        await gatherResults([leader.put(b"k%d" % n, b"v") for n in range(1500)])
        await eventually(lambda: leader.disk.snapshots)
        process = await self.start_real(bootstrap_expect=3)
        await self.real_has("k1499", b"v")
        await eventually(lambda: "Installed remote snapshot" in process.output)
        await gatherResults([leader.put(b"k%d" % n, b"w" * 1000) for n in range(1500)])
        await self.real_has("k1499", b"w" * 1000)
        next(one for one in ours if one is not leader).stop()
        await leader.put(b"by-two", b"1")
        await self.real_has("by-two", b"1")
        for line in process.lines:
            self.assertNotRegex(line, r"\[ERROR\].*raft.*(decode|panic|unknown rpc)")

    async def test_itLeadsOurs(self) -> None:
        """
        Consul's server becomes the leader by a transfer, and our servers get its log entries, also those that are split
        into chunks.
        """
        ours = await self.start_ours()
        leader = await self.leader(ours)
        await self.start_real(bootstrap_expect=3)
        await leader.put(b"before", b"1")
        await self.real_has("before", b"1")
        await leader.consensus.transfer_leadership(ID)
        await eventually(lambda: {one.consensus.leader_id for one in ours} == {ID})
        await self.put("small", b"1")
        await self.put("large", LARGE)
        await eventually(lambda: all(one.value(b"large") == LARGE and one.value(b"small") == b"1" for one in ours))
        self.assertEqual({one.consensus.term for one in ours}, {leader.consensus.term})
        for path, body in (
            (
                "/v1/catalog/register",
                b'{"Node": "n", "Address": "10.0.0.9", "Service": {"Service": "web", "Port": 80}}',
            ),
            ("/v1/session/create", b'{"Node": "n", "NodeChecks": [], "LockDelay": "1s"}'),
            ("/v1/query", b'{"Name": "q", "Service": {"Service": "web"}}'),
            ("/v1/operator/autopilot/configuration", b'{"MaxTrailingLogs": 500}'),
            ("/v1/connect/ca/configuration", b'{"Provider": "consul", "Config": {"LeafCertTTL": "24h"}}'),
        ):
            await self.http("POST" if path == "/v1/query" else "PUT", path, body)
        await self.same_state(ours)

    async def test_itWritesEntries(self) -> None:
        """
        When Consul's server leads, our servers reach the same state after writes of config entries and intentions, four
        of which it refuses.
        """
        ours = await self.start_ours()
        leader = await self.leader(ours)
        await self.start_real(bootstrap_expect=3)
        await leader.put(b"before", b"1")
        await self.real_has("before", b"1")
        await leader.consensus.transfer_leadership(ID)
        await self.put("small", b"1")
        refused = 0
        for method, path, body in ENTRIES:
            try:
                await self.http(method, path, None if body is None else json.dumps(body).encode())
            except HTTPError:
                refused += 1
        self.assertEqual(refused, 4)
        await self.same_state(ours)

    async def test_itIsReplaced(self) -> None:
        """
        When Consul's server is killed as the leader, one of ours is elected and has its writes. Consul's server returns
        as a follower.
        """
        ours = await self.start_ours()
        leader = await self.leader(ours)
        process = await self.start_real(bootstrap_expect=3)
        await leader.put(b"before", b"1")
        await self.real_has("before", b"1")
        await leader.consensus.transfer_leadership(ID)
        await self.put("by-real", b"1")
        process.kill()
        leader = await self.leader(ours)
        await leader.put(b"after", b"1")
        self.assertEqual(leader.value(b"by-real"), b"1")
        await self.start_real(bootstrap_expect=3)
        await self.real_has("after", b"1")
        self.assertTrue(leader.consensus.is_leader)
