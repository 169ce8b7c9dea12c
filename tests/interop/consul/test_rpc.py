"""
Our connection pool at the server port of a real Consul.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import os
from io import BytesIO
from typing import Any
from unittest import SkipTest

from twisted.internet import reactor
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater
from twisted.trial.unittest import TestCase

from tests.real.process import DEADLINE_SECONDS, Process, environment
from tests.rpc.connections import no_tls
from txconsul.errors import CallTimedOut, RemoteError, ServerUnreachable
from txconsul.net.direct import DirectNetwork
from txconsul.records.codec.gomsgpack import pack, unpack
from txconsul.records.operator.snapshot_requests import SnapshotRequest
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.pool import IDLE_STREAMS_MAX, ConnectionPool
from txconsul.rpc.snapshot.client import SnapshotClient
from txconsul.rpc.yamux.stream import INITIAL_WINDOW

#: A loopback address of its own, where the usual ports are free; other runs have others.
_ADDRESS = f"127.{192 + os.getpid() // 256 % 32}.{os.getpid() % 256}.1"
_CALLS_MAX = 600


class ConsulTests(TestCase):
    """A development server of theirs."""

    def setUp(self) -> Deferred[None]:
        """Start it, and wait until it leads."""
        program = os.environ.get("TXCONSUL_TEST_CONSUL")
        if not program:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
        command = [program, "agent", "-dev", "-bind", _ADDRESS, "-client", _ADDRESS]
        process = Process(command, cwd=".", env=environment())
        self.addCleanup(process.kill)
        network = DirectNetwork(reactor)
        self.peer = Peer("server", f"{_ADDRESS}:8300", "dc1")
        self.pool = ConnectionPool(reactor, Dialer(network, no_tls))  # type: ignore[arg-type]
        self.asker = SnapshotClient(reactor, Dialer(network, no_tls))  # type: ignore[arg-type]
        self.addCleanup(lambda: self.pool.stop())
        return Deferred.fromCoroutine(self._leads())

    async def _leads(self) -> None:
        begun: float = reactor.seconds()  # type: ignore[attr-defined]
        while True:
            try:
                if await self.call("KVS.Get", Key="none"):
                    return
            except ServerUnreachable, RemoteError:
                if reactor.seconds() - begun > DEADLINE_SECONDS:  # type: ignore[attr-defined]
                    raise
            await deferLater(reactor, 0.1)  # type: ignore[arg-type]

    async def call(self, method: str, timeout: float = 10.0, **body: Any) -> Any:
        """Call, and read the answer."""
        asked = {"Datacenter": "dc1"} | body
        return unpack(await self.pool.call(self.peer, method, pack(dict(sorted(asked.items()))), timeout))

    def put(self, key: str, value: bytes) -> Any:
        """Write a key."""
        return self.call("KVS.Apply", DirEnt={"Key": key, "Value": value}, Op="set")

    async def get(self, key: str, timeout: float = 10.0, **body: Any) -> Any:
        """Read a key. @return: its value and the index."""
        answer = await self.call("KVS.Get", timeout, Key=key, **body)
        entries = answer[b"Entries"]
        return (entries[0][b"Value"] if entries else None), answer[b"Index"]

    async def test_calls(self) -> None:
        """
        Our RPC client can ping Consul's server, ask for its leader, and write and read a small and a 512 kB value.
        """
        self.assertEqual(await self.call("Status.Ping"), {})
        self.assertEqual(await self.call("Status.Leader"), self.peer.address.encode())
        large = bytes(range(256)) * 2000
        for key, value in (("small", b"1"), ("large", large)):
            await self.put(key, value)
            self.assertEqual((await self.get(key))[0], value)

    async def test_largeAnswers(self) -> None:
        """An answer of several yamux windows is complete."""
        value = bytes(range(256)) * 1024
        for number in range(6):
            await self.put(f"list/{number}", value)
        answer = await self.call("KVS.List", Key="list/")
        self.assertEqual([one[b"Value"] for one in answer[b"Entries"]], [value] * 6)
        self.assertGreater(6 * len(value), 5 * INITIAL_WINDOW)

    async def test_blocking(self) -> None:
        """A read that waits is woken by a write on the same connection."""
        await self.put("wait", b"1")
        _, index = await self.get("wait")
        waiting = Deferred.fromCoroutine(self.get("wait", MinQueryIndex=index, MaxQueryTime=60 * 10**9))
        await deferLater(reactor, 0.1)  # type: ignore[arg-type]
        self.assertFalse(waiting.called)
        await self.put("wait", b"2")
        self.assertEqual((await waiting)[0], b"2")

    async def test_errors(self) -> None:
        """Calls of unknown or malformed methods fail with Consul's error texts, and a later call still succeeds."""
        for method, text in (
            ("KVS.Nope", "rpc: can't find method KVS.Nope"),
            ("Nope.Nope", "rpc: can't find service Nope.Nope"),
            ("Nope", "rpc: service/method request ill-formed: Nope"),
        ):
            error = await self.assertFailure(Deferred.fromCoroutine(self.call(method)), RemoteError)
            self.assertEqual(str(error), text)
            await self.call("Status.Ping")

    async def test_manyAtOnce(self) -> None:
        """More concurrent calls than the backlog allows are all answered, on one connection."""
        await self.put("many", b"1")
        calls = [Deferred.fromCoroutine(self.get("many")) for _ in range(_CALLS_MAX)]
        answers = await gatherResults(calls)
        self.assertEqual({value for value, _ in answers}, {b"1"})
        self.assertEqual(self.pool.peers, [self.peer])
        self.assertGreater(_CALLS_MAX, IDLE_STREAMS_MAX)

    async def test_givingUp(self) -> None:
        """After cancelled calls and timeouts, the connection still works."""
        _, index = await self.get("none")
        waiting = Deferred.fromCoroutine(self.get("none", MinQueryIndex=index + 1000))
        await deferLater(reactor, 0.05)  # type: ignore[arg-type]
        waiting.addErrback(lambda _: None)
        waiting.cancel()
        late = Deferred.fromCoroutine(self.get("none", 0.1, MinQueryIndex=index + 1000))
        await self.assertFailure(late, CallTimedOut)
        await self.call("Status.Ping")

    async def test_snapshots(self) -> None:
        """The state is saved and restored, and errors are reported."""
        await self.put("kept", b"1")
        saved = await self.asker.save(self.peer, SnapshotRequest("dc1"), "")
        archive = b""
        for piece in saved.pieces:
            archive += piece if isinstance(piece, bytes) else await piece
        await self.put("kept", b"2")
        await self.asker.restore(self.peer, SnapshotRequest("dc1", archive=BytesIO(archive)), "")
        self.assertEqual((await self.get("kept"))[0], b"1")
        broken = self.asker.restore(self.peer, SnapshotRequest("dc1", archive=BytesIO(archive[:500])), "")
        await self.assertFailure(broken, RemoteError)
