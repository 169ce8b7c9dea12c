"""
What a call from server to server costs: the pool, the connection and the listener, both ends in this process.

    nice python benchmarks/rpc_calls.py

C{KVS.Get}'s request and answer as real servers exchange them, with an endpoint that answers at once (an attribute
look-up), over loopback TCP, in clear and by TLS. CPU microseconds a call, for both ends together, by the number of
calls in flight.
"""

from __future__ import annotations

import argparse
import cProfile
import pstats
import time
from typing import Any

from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509 import load_pem_x509_certificate
from twisted.internet import task
from twisted.internet.defer import Deferred, ensureDeferred

from txconsul.cli.commands.tls.certificates import Authority, new_authority
from txconsul.codec.gomsgpack import pack
from txconsul.net.direct import DirectNetwork
from txconsul.net.tls.certificates import certificates, pair
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import server_options
from txconsul.rpc.call_server import CallServer
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.server_port_protocols import ServerPort

REQUEST = pack(
    {
        "AllowNotModifiedResponse": False,
        "AllowStale": False,
        "Datacenter": "dc1",
        "Filter": "",
        "Key": "service/web/config/colour",
        "MaxAge": 0,
        "MaxQueryTime": 0,
        "MaxStaleDuration": 0,
        "MinQueryIndex": 0,
        "MustRevalidate": False,
        "RequireConsistent": False,
        "StaleIfError": 0,
        "Token": "11111111-1111-1111-1111-111111111111",
        "UseCache": False,
    }
)
ENTRY = {
    "CreateIndex": 1000,
    "Flags": 0,
    "Key": "service/web/config/colour",
    "LockIndex": 0,
    "ModifyIndex": 1000,
    "Session": "",
    "Value": b"x" * 100,
}
ANSWER = pack(
    {
        "Backend": 0,
        "ConsistencyLevel": "",
        "Entries": [ENTRY],
        "Index": 1000,
        "KnownLeader": True,
        "LastContact": 0,
        "NotModified": False,
        "ResultsFilteredByACLs": False,
    }
)


class Asker:
    """Keeps so many calls in flight, until so many are answered."""

    def __init__(self, pool: ConnectionPool, peer: Peer, in_flight: int, calls: int) -> None:
        self.pool = pool
        self.peer = peer
        self.left = calls
        self.unanswered = calls
        self.done: Deferred[None] = Deferred()
        for _ in range(in_flight):
            self.ask()

    def ask(self) -> None:
        """One more."""
        if self.left:
            self.left -= 1
            self.pool.call(self.peer, "KVS.Get", REQUEST).addCallbacks(self.answered, self.done.errback)

    def answered(self, body: bytes) -> None:
        """One less."""
        self.unanswered -= 1
        self.ask()
        if not self.unanswered:
            self.done.callback(None)


class Protected:
    """A port that wants TLS, and everybody's certificate; C{outgoing} is for who calls it."""

    required = True

    def __init__(self) -> None:
        made = new_authority("", 1, (), "")
        authority = Authority(load_pem_x509_certificate(made.certificate), load_pem_private_key(made.key, None))  # type: ignore[arg-type]
        signed = authority.sign(["server.dc1.consul"], [], [], "server.dc1.consul", 1)
        agent = pair(signed.certificate, signed.key)._replace(trusted=certificates(made.certificate))
        self.incoming = self.insecure = server_options(agent, verify_incoming=True, protocols=())
        self.client = ClientTLS(agent)

    def outgoing(self, datacenter: str) -> Any:
        """See L{Dialer}."""
        return self.client.creator("server.dc1.consul")

    def server_problem(self, connection: object) -> str:
        """See L{txconsul.rpc.server_port_protocols.PortTLS}."""
        return ""


async def measure(reactor: Any, calls: int, profile: bool) -> None:
    """All of it, in turns, so that both ways have the same company on the machine."""
    network = DirectNetwork(reactor)
    tls = Protected()
    ways = {}
    for name, port, dialer in (
        ("in clear", ServerPort(reactor), Dialer(network)),
        ("by TLS", ServerPort(reactor, tls=tls), Dialer(network, tls.outgoing)),
    ):
        CallServer(reactor, lambda method, body, source: ANSWER, port.warnings).register(port)
        listening = await network.listen("tcp:0:interface=127.0.0.1", port)
        pool = ConnectionPool(reactor, dialer)
        peer = Peer("here", f"127.0.0.1:{listening.getHost().port}")
        await Asker(pool, peer, 64, 5000).done
        ways[name] = listening, pool, peer
    for in_flight in (1, 8, 64, 256):
        for name, (_, pool, peer) in ways.items():
            profiler = cProfile.Profile() if profile and in_flight == 64 else None
            began, cpu = time.perf_counter(), time.process_time()
            if profiler is not None:
                profiler.enable()
            await Asker(pool, peer, in_flight, calls).done
            if profiler is not None:
                profiler.disable()
            took, cpu = time.perf_counter() - began, time.process_time() - cpu
            micros, rate = cpu / calls * 1e6, calls / took
            print(f"{in_flight:4d} in flight, {name:8s}: {micros:6.1f} us of CPU a call, {rate:8.0f} calls/s")
            if profiler is not None:
                pstats.Stats(profiler).sort_stats("tottime").print_stats(25)
    for listening, pool, _ in ways.values():
        await pool.stop()
        await listening.stopListening()


def main() -> None:
    """Command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=20000)
    parser.add_argument("--profile", action="store_true", help="of 64 in flight")
    options = parser.parse_args()
    task.react(lambda reactor: ensureDeferred(measure(reactor, options.calls, options.profile)))


if __name__ == "__main__":
    main()
