"""
The CPU time of a call from one agent to another: from the forwarder to the server's door and back, with both ends in
this process.

    python -m benchmarks.rpc_calls [--calls 20000] [--profile]

Each call is a C{KVS.Get} of another key, and the door responds at once. Prints CPU microseconds per call over loopback
TCP: with frames and with Consul's protocol, with and without TLS, for several numbers of calls in flight.
"""

from __future__ import annotations

import argparse
import cProfile
import pstats
import time
from itertools import product
from random import Random
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509 import load_pem_x509_certificate
from twisted.internet import task
from twisted.internet.defer import Deferred, ensureDeferred
from zope.interface import implementer

from txconsul.cli.commands.tls.certificates import SigningAuthority, new_authority
from txconsul.door.door_context import NextHop
from txconsul.door.read_responses import ReadResponse
from txconsul.interfaces import ICaller
from txconsul.net.direct import DirectNetwork
from txconsul.net.tls.certificates import certificates, pair
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import server_options
from txconsul.records.kv.keys import DirEntry, KeyRequest
from txconsul.records.query import Context
from txconsul.rpc.call_server import CallServer
from txconsul.rpc.dialer import Dialer, Peer, no_tls
from txconsul.rpc.frame_server import serve_frames
from txconsul.rpc.frames import FEATURE
from txconsul.rpc.pool import ConnectionPool
from txconsul.rpc.router import Router
from txconsul.rpc.server_port_protocols import ServerPort
from txconsul.rpc_api.endpoint import RPCEndpoint
from txconsul.rpc_api.forwarder import Forwarder

CONTEXT = Context(token="11111111-1111-1111-1111-111111111111")


class Server(NamedTuple):
    """A server, as the router knows it."""

    address: str
    flags: dict[str, int]
    name: str = "here"
    datacenter: str = "dc1"
    read_replica: bool = False


@implementer(ICaller)
class AnyKey:
    """A door that has every key."""

    def call(self, method: str, request: Any, context: Context) -> ReadResponse[DirEntry]:
        """See L{ICaller}."""
        return ReadResponse(1000, DirEntry(key=request.key, value=b"x" * 100, create_index=1000, modify_index=1000))


class Caller:
    """Keeps C{in_flight} calls in progress, until C{calls} have their response. Then C{done} fires."""

    def __init__(self, forwarder: Forwarder, in_flight: int, calls: int) -> None:
        self.forwarder = forwarder
        self.unsent = calls
        self.pending = calls
        self.done: Deferred[None] = Deferred()
        for _ in range(in_flight):
            self.call()

    def call(self) -> None:
        """Send the next call, if one is left."""
        if self.unsent:
            self.unsent -= 1
            request = KeyRequest(key=b"service/web/config/%d" % self.unsent)
            response = self.forwarder.send(NextHop.SERVER, "KVS.Get", request, CONTEXT)
            response.addCallbacks(self.on_response, self.done.errback)

    def on_response(self, response: object) -> None:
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
        authority = SigningAuthority(load_pem_x509_certificate(root.certificate), load_pem_private_key(root.key, None))  # type: ignore[arg-type]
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
    """Measure all ways in turn, so that other load on the machine affects them alike."""
    network = DirectNetwork(reactor)
    tls = MutualTLS()
    transports = {}
    for has_frames, has_tls in product((True, False), (False, True)):
        port = ServerPort(reactor, tls=tls) if has_tls else ServerPort(reactor)
        server = CallServer(reactor, RPCEndpoint(AnyKey()).serve, port.warnings)
        server.register(port)
        serve_frames(server, port)
        listening = await network.listen("tcp:0:interface=127.0.0.1", port)
        pool = ConnectionPool(reactor, Dialer(network, tls.outgoing if has_tls else no_tls))
        router = Router("dc1", Random())
        router.lan_changed(
            Server(f"127.0.0.1:{listening.getHost().port}", {FEATURE: 1} if has_frames else {}), True, 0.0
        )
        forwarder = Forwarder(pool, router, lambda server: Peer(server.name, server.address), leader_address=str)
        await Caller(forwarder, 64, 2000).done
        transports[("frames" if has_frames else "yamux") + (", TLS" if has_tls else "")] = listening, pool, forwarder
    for in_flight in (1, 8, 64, 256):
        for name, (_, _, forwarder) in transports.items():
            profiler = cProfile.Profile() if profile and in_flight == 64 else None
            started, cpu = time.perf_counter(), time.process_time()
            if profiler is not None:
                profiler.enable()
            await Caller(forwarder, in_flight, calls).done
            if profiler is not None:
                profiler.disable()
            elapsed, cpu = time.perf_counter() - started, time.process_time() - cpu
            micros, rate = cpu / calls * 1e6, calls / elapsed
            print(f"{in_flight:4d} in flight, {name:11s}: {micros:6.1f} us of CPU a call, {rate:8.0f} calls/s")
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
