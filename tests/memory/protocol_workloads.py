"""Workloads for DNS, RPC and gRPC, and for requests that fail or are dropped."""

import json
import re
import struct
from functools import cache

from twisted.internet.protocol import DatagramProtocol, Factory, Protocol

from tests.agent.grpc_services import messages
from tests.agent.grpc_services.calling import GRPCTestCase
from tests.api.dns.asking import question
from tests.api.http.route_samples import SAMPLES, path
from tests.memory.churn import Churn
from tests.memory.workloads import NODE, UNKNOWN
from txconsul.api.rpc.methods import SERVED
from txconsul.records.codec.gomsgpack import pack
from txconsul.rpc import call
from txconsul.testing import MemoryAgent

_NAMES = (
    *("web-$.service", "tag-$.web-$.service", "_web-$._tcp.service", "node-$.node", "web-$.connect", "web-$.virtual"),
    *("none-$.service", "none-$.query", "web-$.service.dc2", "web-$.service.dc-$", "web-$.service.peer-$.peer"),
)
#: The words in the paths of the route samples that are the names of objects.
_OBJECT_NAMES = re.compile(r"\b(shop|web|db|one|two|none|edge|east|role(?=$)|method(?=$))\b(?<!-method)|\$N")


class _Client(Protocol):
    """Keeps what it receives."""

    received = b""

    def dataReceived(self, data: bytes) -> None:
        self.received += data


def _send(churn: Churn, agent: MemoryAgent, port: int, data: bytes) -> _Client:
    """Send bytes on a new connection, which is reset after the workload."""
    connecting = churn.cluster.client.connect(f"tcp:{agent.address}:{port}", Factory.forProtocol(_Client))
    client = churn.cluster.result(connecting)
    client.transport.write(data)
    churn.later(client.transport.abortConnection)
    return client


def dns(churn: Churn) -> None:
    """Ask for names that exist and that do not, with UDP and TCP. The recursor does not respond."""
    churn.ok("PUT", "catalog/register", NODE)
    packets = [question(churn.fill(f"{name}.consul"), kind) for name in _NAMES for kind in ("A", "SRV")]
    packets += [question(f"{churn.rounds}.2.0.192.in-addr.arpa", "PTR"), question(f"{churn.name}.test"), b"\0" * 13]
    sender = DatagramProtocol()
    churn.later(churn.cluster.result(churn.cluster.client.datagrams("udp:0", sender)).stopListening)
    for packet in packets:
        sender.transport.write(packet, (churn.agent.address, 8600))
    client = _send(churn, churn.agent, 8600, b"".join(struct.pack("!H", len(one)) + one for one in packets[1::2]))
    churn.cluster.advance(0.05)
    assert churn.fill("node-$").encode() in client.received
    churn.ok("PUT", "catalog/deregister", {"Node": "node-$"})


def rpc(churn: Churn) -> None:
    """Call each method as Consul's agents do, with an unknown token. Also drop blocking queries, and send garbage."""
    follower, name = churn.cluster["server2"], churn.name
    fields = {"Datacenter": "dc1", "Token": name, "Key": name, "Node": name, "ServiceName": name}
    calls = [call.request(number, method, pack(fields)) for number, method in enumerate((*SERVED, f"No.{name}"))]
    client = _send(churn, follower, 8300, b"\0" + b"".join(calls))
    for method, datacenter in (("KVS.Get", "dc1"), ("Health.ServiceNodes", "dc2"), ("KVS.List", name)):
        body = pack({**fields, "Datacenter": datacenter, "Token": churn.root, "MinQueryIndex": 999_999_999})
        _send(churn, follower, 8300, b"\0" + call.request(1, method, body))
    for first in range(10):
        _send(churn, follower, 8300, bytes([first]) + name.encode() * 5)
    churn.cluster.advance(0.1)
    assert b"ACL not found" in client.received


def grpc(churn: Churn) -> None:
    """Call the public gRPC methods with and without a permission, and drop their streams."""
    signing = messages.signing_request(churn.ok("GET", "connect/ca/roots")["TrustDomain"], churn.name)
    for method, fields in (
        (messages.LOGIN, {"auth_method": churn.name, "bearer_token": churn.name}),
        (messages.LOGOUT, {"token": churn.name}),
        (messages.FEATURES, {}),
        (messages.BOOTSTRAP, {"node_name": churn.name, "service_id": churn.name}),
        (messages.WATCH_SERVERS, {}),
        (messages.WATCH_ROOTS, {}),
        (messages.QUERY, {"msg": messages.dns_query(f"{churn.name}.service.consul"), "protocol": messages.TCP}),
        (messages.SIGN, {"csr": signing}),
    ):
        for secret in (churn.root, churn.name):
            channel = GRPCTestCase.open(churn, churn.cluster["server2"], method, secret, **fields).call.channel
            churn.later(lambda channel=channel: channel.transport.abortConnection())
    for port in (8500, 8502):
        _send(churn, churn.cluster["server2"], port, churn.name.encode() * 9 + b"\r\n\r\n")
    _send(
        churn, churn.agent, 8500, churn.fill("PUT /v1/kv/$ HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n$").encode()
    )
    churn.cluster.advance(0.1)


def _renamed(text: str) -> str:
    return _OBJECT_NAMES.sub(lambda match: "@" if match[0] == "$N" else f"{match[0]}-@", text).replace("$ID", UNKNOWN)


def _encode(churn: Churn, method: str, target: str, token: str, body: str = "") -> bytes:
    body = body.replace("@", churn.name)
    head = f"{method} {path(target)} HTTP/1.1\r\nHost: a\r\nX-Consul-Token: {token}\r\nContent-Length: {len(body)}"
    return f"{head.replace('@', churn.name)}\r\n\r\n{body}".encode()


def _send_all(churn: Churn, requests: list[bytes]) -> None:
    """Send requests on one connection, and wait for the last response."""
    last = _encode(churn, "GET", "end-of-@", "")
    client = _send(churn, churn.agent, 8500, b"".join([*requests, last]))
    churn.cluster.until(lambda: client.received.count(b"HTTP/1.1 ") > len(requests), 60)


@cache
def _targets() -> list[str]:
    """The reads among the route samples that end at once, with new names."""
    slow = ("agent/host", "agent/connect/ca/leaf/", "txconsul/kv/events", "txconsul/requests", "snapshot")
    reads = [one.target for one in SAMPLES if one.method == "GET" and one.status and not one.target.startswith(slow)]
    return [f"{_renamed(target)}{'&' if '?' in target else '?'}round=@" for target in reads]


def reads(churn: Churn) -> None:
    """Send each read of the route samples, for objects that do not exist."""
    _send_all(churn, [_encode(churn, "GET", target, churn.root) for target in _targets()])
    churn.used.update(("GET", path(target)) for target in _targets())


def dropped_reads(churn: Churn) -> None:
    """Send each read as a blocking query. In turn, its time ends, or its connection is closed."""
    query = "index=999999999&wait=" + ("10m" if churn.rounds % 4 < 2 else "20ms")
    for target in _targets():
        _send(churn, churn.agent, 8500, _encode(churn, "GET", f"{target}&{query}", churn.root))
    churn.cluster.advance(0.05)


def refusals(churn: Churn) -> None:
    """Send each route sample without a permission: in turn with an unknown token, and with one that has no rules."""
    created = churn.ok("PUT", "acl/token", {})
    token = created["SecretID"] if churn.rounds % 4 < 2 else churn.name
    requests = []
    for sample in SAMPLES:
        body = json.dumps(sample.body) if isinstance(sample.body, dict | list) else str(sample.body or "")[:99]
        if sample.target != "acl/logout" and "kv/events?prefix" not in sample.target:
            requests.append(_encode(churn, sample.method, _renamed(sample.target), token, _renamed(body)))
    _send_all(churn, requests)
    churn.ok("DELETE", f"acl/token/{created['AccessorID']}")


WORKLOADS = [dns, rpc, grpc, reads, dropped_reads, refusals]
