"""Sends requests of growing size to agents in memory, and measures their cost and the longest turn."""

import json
from collections.abc import Callable
from contextlib import nullcontext
from itertools import count, pairwise
from typing import Any, NamedTuple
from unittest.mock import patch

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from twisted.internet.protocol import Factory, Protocol

from simulation.reads import read_check
from tests.api.http.route_samples import AGENT_DATA, DATA, RULES, Request
from tests.counting import LineCounter
from txconsul.testing import MemoryCluster, memory_cluster
from txconsul.testing.clock import SimulatedClock

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
HTTP, DNS, GRPC, RPC = 8500, 8600, 8502, 8300
#: For ten times the size, the cost may grow by this factor.
GROWTH_MAX = 15
#: The outcome of a request that is too large for its token.
TOO_LARGE = "403 by size"
#: What an agent reads from a socket at once.
_READ_BYTES = 1 << 16
#: Many clusters let everybody read the catalog, for DNS.
_ANONYMOUS_RULES = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }'
_ANONYMOUS = "00000000-0000-0000-0000-000000000002"


class Case(NamedTuple):
    """
    One part of one request, in one shape.

    @ivar sizes: ascending. They are just below the limits, a tenth of that, and above the last limit.
    @ivar make: C{(size, token) -> bytes to send}.
    @ivar outcome: C{received bytes -> a short text}; empty while the response is incomplete.
    @ivar before: see L{tests.api.http.route_samples.Sample}.
    @ivar writes: whether it may change the state.
    """

    request: str
    part: str
    shape: str
    sizes: tuple[int, ...]
    port: int
    make: Callable[[int, str], bytes]
    outcome: Callable[[bytes], str]
    before: Request | None = None
    writes: bool = False


class Measurement(NamedTuple):
    """The work for one request, and that of its longest turn, in seconds of the meter."""

    size: int
    outcome: str
    cost: float
    turn: float


class StepCounter(LineCounter):
    """A meter that counts the lines of the agents instead of time, without those of the simulated network."""

    LINES_PER_SECOND = 20_000_000

    def __init__(self) -> None:
        super().__init__(("tests.", "txconsul.testing"))

    def __call__(self) -> float:
        return self.lines / self.LINES_PER_SECOND


class MeteredClock(SimulatedClock):
    """Work takes time on this clock, so that time slices end. Each delayed call is a turn."""

    def __init__(self, now: float, meter: Callable[[], float]) -> None:
        self._meter = meter
        self.cost = self.longest = 0.0
        self._started: float | None = None
        super().__init__(now)

    @property
    def now(self) -> float:
        elapsed = 0.0 if self._started is None else self._meter() - self._started
        return self._now + elapsed  # in another order, rounding could keep it just before a deadline for ever

    @now.setter
    def now(self, value: float) -> None:
        self._now = value

    def step(self) -> None:
        self._started = started = self._meter()
        super().step()
        turn, self._started = self._meter() - started, None
        self._now += turn
        self.cost += turn
        self.longest = max(self.longest, turn)


class _Client(Protocol):
    """Keeps the start and the end of what it receives."""

    received = b""
    is_closed = False

    def dataReceived(self, data: bytes) -> None:
        self.received += data
        if len(self.received) > 1 << 18:
            self.received = self.received[:4096] + self.received[-4096:]

    def connectionLost(self, reason=None) -> None:
        self.is_closed = True


class Agents:
    """
    A server and a client agent with default deny, and the data of the route samples.

    @ivar tokens: C{none}, that of the C{service} web, and C{limited} with the samples' rules, such as C{acl:write}.
    """

    def __init__(self, meter: Callable[[], float]) -> None:
        """@param meter: returns the work so far, in seconds."""
        configuration = {
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}},
            "ports": {"grpc": GRPC, "grpc_tls": 8503},
        }
        with patch.object(memory_cluster, "SimulatedClock", lambda now: MeteredClock(now, meter)):
            self.cluster = cluster = MemoryCluster(1, 1, configuration=configuration)
        self.server, self.client = cluster["server1"], cluster["client1"]
        self.server.configuration["kv_events"] = {"enabled": True}
        cluster.start()
        cluster.advance(5)
        key = ec.generate_private_key(ec.SECP256R1())
        pem = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        self._numbers = count()
        self._variables = {
            "$PUBLIC_KEY": json.dumps(pem.decode())[1:-1],
            "$JWT": jwt.encode({"sub": "a", "nbf": 1, "exp": 2_000_000_000}, key, "ES256"),
            "$ID": _ANONYMOUS,
        }
        for request in DATA:
            if "dc2-" not in str(request):
                self._write(request)
        for request in AGENT_DATA:
            self._write(request)
            self._write(request, self.client)
        self._write(("PUT", "acl/policy", {"Name": "anonymous", "Rules": _ANONYMOUS_RULES}))
        self._write(("PUT", f"acl/token/{_ANONYMOUS}", {"Policies": [{"Name": "anonymous"}]}))
        self._write(("PUT", "acl/policy", {"Name": "limited", "Rules": RULES}))
        limited = self._write(("PUT", "acl/token", {"Policies": [{"Name": "limited"}]}))["SecretID"]
        self._variables["$LIMITED"] = limited
        service = self._write(("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]}))["SecretID"]
        self.tokens = {"none": "", "service": service, "limited": limited}

    def close(self) -> None:
        """End the agents."""
        for agent in self.cluster.agents.values():
            agent.kill()

    def _fill(self, text: str) -> str:
        for name, value in self._variables.items():
            text = text.replace(name, value)
        return text

    def _write(self, request: Request, agent=None) -> Any:
        method, target, body = request
        body = body if isinstance(body, str) else json.dumps(body) if body else ""
        response = (agent or self.server).ask(
            method, f"/v1/{self._fill(target)}", self._fill(body), {"X-Consul-Token": ROOT}
        )
        return json.loads(response.body or "null") if response.status == 200 else None

    def _prepare(self, case: Case, size: int, token: str) -> bytes:
        """The bytes of a request, with the values of the samples' variables."""
        number = next(self._numbers)
        self._variables["$N"] = str(number)
        self._variables["$SPACES"] = f"{number:b}".replace("0", "+").replace("1", "%09")  # filters are cached
        if case.before is not None and token and isinstance(created := self._write(case.before), dict):
            self._variables["$ID"] = created.get("ID") or created.get("AccessorID") or created.get("PeeringToken", "")
        data = case.make(size, self.tokens[token])
        if case.port != HTTP or b"$" not in data:
            return data
        head, separator, body = data.partition(b"\r\n\r\n")
        if b"$" in body:
            body = self._fill(body.decode("latin-1")).encode("latin-1")
        return (
            self._fill(head.decode("latin-1")).replace("$LENGTH", str(len(body))).encode("latin-1") + separator + body
        )

    def measure(self, case: Case, size: int, token: str, at_client: bool = False, during=nullcontext) -> Measurement:
        """
        Send one request on a new connection.

        @param during: returns a context manager for the time of the request.
        """
        data, cluster, clock = self._prepare(case, size, token), self.cluster, self.cluster.clock
        address = (self.client if at_client else self.server).address
        client = cluster.result(cluster.client.connect(f"tcp:{address}:{case.port}", Factory.forProtocol(_Client)))
        clock.cost = clock.longest = 0.0
        with patch.object(read_check, "ROWS_MAX", -1), during():  # that check runs each read twice
            for start in range(0, len(data), _READ_BYTES):
                if not client.is_closed:
                    client.transport.write(data[start : start + _READ_BYTES])
                    cluster.advance(0.002)
            for pause in (0.002, 0.01, 0.05, 0.2, 1, 5):
                cluster.advance(pause)
                if client.is_closed or case.outcome(client.received):
                    break
        outcome = case.outcome(client.received) or ("closed" if client.is_closed else "waits")
        measurement = Measurement(size, outcome, clock.cost, clock.longest)
        if not client.is_closed:
            client.transport.abortConnection()
        cluster.advance(0.002)
        return measurement


def growth(measurements: list[Measurement], negligible: float) -> float:
    """
    The highest factor by which the cost grows for ten times the size, between sizes with the same outcome.

    @param negligible: lower costs count as this one, since timers of the agents add to them.
    """
    factors = [
        larger.cost / max(smaller.cost, negligible) * 10 / max(10, larger.size / smaller.size)
        for smaller, larger in pairwise(measurements)
        if smaller.outcome == larger.outcome
    ]
    return max(factors, default=0.0)
