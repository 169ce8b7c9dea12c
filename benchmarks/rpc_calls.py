"""
The CPU time of an RPC call between servers: the pool, the connection and the listener, with both ends in this process.

    python -m benchmarks.rpc_calls [--calls 20000] [--profile]

The request and the response are those of C{KVS.Get}, and the endpoint responds at once. Prints CPU microseconds per
call over loopback TCP, with and without TLS, for several numbers of calls in flight.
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
RESPONSE = pack(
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


class Caller:
    """Keeps C{in_flight} calls in progress, until C{calls} have their response. Then C{done} fires."""

    def __init__(self, pool: ConnectionPool, peer: Peer, in_flight: int, calls: int) -> None:
        self.pool = pool
        self.peer = peer
        self.unsent = calls
        self.pending = calls
        self.done: Deferred[None] = Deferred()
        for _ in range(in_flight):
            self.call()

    def call(self) -> None:
        """Send the next call, if one is left."""
        if self.unsent:
            self.unsent -= 1
            self.pool.call(self.peer, "KVS.Get", REQUEST).addCallbacks(self.on_response, self.done.errback)

    def on_response(self, body: bytes) -> None:
        """Count a response, and send the next call."""
        self.pending -= 1
        self.call()
        if not self.pending:
            self.done.callback(None)


class MutualTLS:
    """The TLS settings of a port that requires client certificates, and in C{outgoing} those of its callers."""

    required = True

    def __init__(self) -> None:
        root = new_authority("", 1, (), "")
        authority = Authority(load_pem_x509_certificate(root.certificate), load_pem_private_key(root.key, None))  # type: ignore[arg-type]
        leaf = authority.sign(["server.dc1.consul"], [], [], "server.dc1.consul", 1)
        agent = pair(leaf.certificate, leaf.key)._replace(trusted=certificates(root.certificate))
        self.incoming = self.insecure = server_options(agent, verify_incoming=True, protocols=())
        self.client = ClientTLS(agent)

    def outgoing(self, datacenter: str) -> Any:
        """See L{Dialer}."""
        return self.client.creator("server.dc1.consul")

    def server_problem(self, connection: object) -> str:
        """See L{txconsul.rpc.server_port_protocols.PortTLS}."""
        return ""


async def measure(reactor: Any, calls: int, profile: bool) -> None:
    """Measure with and without TLS in turn, so that other load on the machine affects both alike."""
    network = DirectNetwork(reactor)
    tls = MutualTLS()
    transports = {}
    for name, port, dialer in (
        ("plain", ServerPort(reactor), Dialer(network)),
        ("TLS", ServerPort(reactor, tls=tls), Dialer(network, tls.outgoing)),
    ):
        CallServer(reactor, lambda method, body, source: RESPONSE, port.warnings).register(port)
        listening = await network.listen("tcp:0:interface=127.0.0.1", port)
        pool = ConnectionPool(reactor, dialer)
        peer = Peer("here", f"127.0.0.1:{listening.getHost().port}")
        await Caller(pool, peer, 64, 5000).done
        transports[name] = listening, pool, peer
    for in_flight in (1, 8, 64, 256):
        for name, (_, pool, peer) in transports.items():
            profiler = cProfile.Profile() if profile and in_flight == 64 else None
            started, cpu = time.perf_counter(), time.process_time()
            if profiler is not None:
                profiler.enable()
            await Caller(pool, peer, in_flight, calls).done
            if profiler is not None:
                profiler.disable()
            elapsed, cpu = time.perf_counter() - started, time.process_time() - cpu
            micros, rate = cpu / calls * 1e6, calls / elapsed
            print(f"{in_flight:4d} in flight, {name:8s}: {micros:6.1f} us of CPU a call, {rate:8.0f} calls/s")
            if profiler is not None:
                pstats.Stats(profiler).sort_stats("tottime").print_stats(25)
    for listening, pool, _ in transports.values():
        await pool.stop()
        await listening.stopListening()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=20000)
    parser.add_argument("--profile", action="store_true", help="profile with 64 calls in flight")
    options = parser.parse_args()
    task.react(lambda reactor: ensureDeferred(measure(reactor, options.calls, options.profile)))


if __name__ == "__main__":
    main()
