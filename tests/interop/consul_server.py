"""
A real Consul server in one Raft group with servers of ours.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it the tests of this kind are skipped.
"""

import json
import os
import shutil
import tarfile
import tempfile
from io import BytesIO
from pathlib import Path
from typing import Any
from unittest import SkipTest
from urllib.request import Request, urlopen

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.internet.threads import deferToThread
from twisted.trial.unittest import TestCase

from tests.real.process import DEADLINE_SECONDS, Process, environment
from tests.rpc.raft_peer import RaftPeer
from tests.waiting import eventually, working_seconds
from txconsul.net.direct import DirectNetwork
from txconsul.raft.runner.snapshots import SnapshotPolicy
from txconsul.raft.timing import Timing
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.codec.msgpack_scanner import stream
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.commands import encode_command
from txconsul.state.machine import StateMachine

#: A loopback address of its own, where the usual ports are free; other runs have others.
_ADDRESS = f"127.{160 + os.getpid() // 256 % 32}.{os.getpid() % 256}.1"
ID = "aaaaaaaa-0000-0000-0000-0000000000ff"
#: Larger than what Consul's servers put into one entry.
LARGE = bytes(range(256)) * 5000


class Ours(RaftPeer):
    """A server of ours, as fast as Consul's fastest."""

    timing = Timing.for_multiplier(1)
    policy = SnapshotPolicy(threshold=1000, interval=0.5, trailing=10)
    make_machine = StateMachine

    def put(self, key: bytes, value: bytes) -> Deferred[Any]:
        """Write a key."""
        request = KVSRequest(datacenter="dc1", op="set", dir_ent=DirEntry(key=key, value=value))
        return self.consensus.propose(encode_command(Command.KVS, request))

    def value(self, key: bytes) -> bytes | None:
        """The value of a key in its state."""
        row = self.machine.store.tables.kv.rows.get(key)
        return None if row is None else row.value


#: Entries of the index table that only one of the programs has.
_OWN_INDEXES = (b"peer.~:mesh", b"mesh-topology", b"gateway-services")
#: Fields of prepared queries that Consul 1.21 does not have, with their defaults. It ignores them in our snapshots.
_NEWER_FIELDS = ((b"IncludeAll", False), (b"SkipLocalDatacenter", False))


def records_of(frozen: bytes) -> list[tuple[int, bytes]]:
    """The records of a snapshot, with the keys of their maps in order, for maps have none in Go."""

    def in_order(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: in_order(inner) for key, inner in sorted(value.items()) if (key, inner) not in _NEWER_FIELDS}
        return [in_order(inner) for inner in value] if isinstance(value, list) else value

    def comparable(type_: int, value: Any) -> Any:
        # an entry is packed already, in whatever order
        return bytes(sorted(value)) if type_ == Command.CONFIG_ENTRY else in_order(value)

    values = stream(BytesIO(frozen).read)
    next(values)
    return sorted(
        (type_, pack(comparable(type_, value)))
        for type_, value in zip(values, values, strict=True)
        if type_ != Command.INDEX or not value[b"Key"].startswith(_OWN_INDEXES)
    )


class ConsulServerTestCase(TestCase):
    """
    A server of theirs, and some of ours.

    @cvar token: what is shown to it.
    """

    token = ""

    def setUp(self) -> None:
        program = os.environ.get("TXCONSUL_TEST_CONSUL")
        if not program:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
        self.program = program
        self.patch(reactor, "seconds", working_seconds)
        self.network = DirectNetwork(reactor)
        self.directory = Path(tempfile.mkdtemp(prefix="txc-"))
        self.addCleanup(shutil.rmtree, self.directory, ignore_errors=True)
        self.real: Any = RaftPeer(ID, self.network)
        self.real.address = f"{_ADDRESS}:8300"

    # ---- theirs ----

    async def start_real(self, **more: Any) -> Process:
        """Start it, and wait until it answers."""
        configuration = {
            "server": True,
            "data_dir": str(self.directory / "data"),
            "bind_addr": _ADDRESS,
            "client_addr": _ADDRESS,
            "node_id": ID,
            "node_name": "real",
            "performance": {"raft_multiplier": 1},
            "limits": {"kv_max_value_size": 1 << 22},
            "ports": {"grpc": -1, "grpc_tls": -1, "dns": -1},
            # so that it keeps servers that are in no gossip pool
            "autopilot": {"cleanup_dead_servers": False},
            **more,
        }
        (self.directory / "agent.json").write_text(json.dumps(configuration))
        process = Process(
            [self.program, "agent", "-config-file", str(self.directory / "agent.json")],
            cwd=str(self.directory),
            env=environment(),
        )
        self.addCleanup(process.kill)
        await deferToThread(process.wait_for, "Consul agent running")
        return process

    def http(self, method: str, path: str, body: bytes | None = None) -> Deferred[bytes]:
        """Ask it over HTTP."""

        return deferToThread(self.asked, method, path, body, self.token)

    def asked(self, method: str, path: str, body: bytes | None, token: str) -> bytes:
        """The same from a thread. @raise HTTPError: it refuses."""
        request = Request(f"http://{_ADDRESS}:8500{path}", body, {"X-Consul-Token": token}, method=method)
        with urlopen(request, timeout=DEADLINE_SECONDS) as answer:
            data: bytes = answer.read()
            return data

    async def put(self, key: str, value: bytes) -> None:
        """Write a key there, once it leads and has settled."""

        async def fact() -> bool:
            try:
                return await self.http("PUT", f"/v1/kv/{key}", value) == b"true"
            except OSError:
                return False

        await eventually(fact)

    async def real_has(self, key: str, value: bytes) -> None:
        """Wait until a key's value is in its state."""

        async def fact() -> bool:
            try:
                return await self.http("GET", f"/v1/kv/{key}?stale&raw") == value
            except OSError:
                return False

        await eventually(fact)

    # ---- ours ----

    async def start_ours(self, count: int = 2, *, with_real: bool = True) -> list[Ours]:
        """Start this number of servers, all of one group."""
        ours = [Ours(f"bbbbbbbb-0000-0000-0000-00000000000{n}", self.network) for n in range(count)]
        for one in ours:
            await one.listen()
        for one in ours:
            self.addCleanup(one.close)
            await one.start(*ours, *([self.real] if with_real else []))
        return ours

    async def leader(self, ours: list[Ours]) -> Ours:
        """Which of ours leads, once one does."""
        await eventually(lambda: any(one.consensus.is_leader for one in ours))
        return next(one for one in ours if one.consensus.is_leader)

    async def same_state(self, ours: list[Ours]) -> None:
        """Wait until no more entries arrive, and compare the servers' states record by record."""
        last = 0
        while last != (last := ours[0].consensus.applied_index):
            await deferLater(reactor, 2.0)  # type: ignore[arg-type]
        archive = await self.http("GET", "/v1/snapshot?stale")
        with tarfile.open(fileobj=BytesIO(archive)) as members:
            state = members.extractfile("state.bin")
            assert state is not None
            theirs = records_of(state.read())
        for one in ours:
            mine = records_of(b"".join(one.machine.freeze()))
            self.assertEqual([one for one in mine if one not in theirs], [one for one in theirs if one not in mine])
            self.assertEqual(mine, theirs)
