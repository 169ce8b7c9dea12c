"""The clients of L{benchmarks.endurance}: those of C{production} and C{soak}, with a state that does not grow."""

import http.client
import itertools
import json
import random
import sys
import time
import uuid
from base64 import b64decode
from contextlib import closing, suppress
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from benchmarks import soak
from benchmarks.endurance_programs import Programs
from benchmarks.endurance_samples import append_sample, take_sample
from benchmarks.production import ENVOY_ADMIN_PORT, KILL_EVERY_SECONDS, ROLES
from benchmarks.production_clients import Clients, Outages, Work
from benchmarks.secured import Connection, Datacenter, RequestFailed, SecuredAgent

SAMPLE_SECONDS = 3.0
#: A write is verified when an agent of each role has been killed after it.
KEPT_SECONDS = len(ROLES) * KILL_EVERY_SECONDS
#: Keys are used again, with new values. Each new leader keeps all tombstones for 15 minutes, so here none is reaped.
KEYS = 20_000
_TRANSACTION_OPERATIONS = 100
#: Requests that fail: their method, path and body.
_REFUSED = (
    ("PUT", "kv/forbidden", b"x"),
    ("PUT", "txn", b"[{"),
    ("PUT", "session/create", b'{"Node": "unknown"}'),
    ("GET", "kv/written/a?dc=unknown", None),
    ("GET", "health/service/web?filter=(", None),
    ("GET", "agent/connect/ca/leaf/forbidden", None),
)


class _Write(NamedTuple):
    value: bytes
    at: float


class SteadyClients(Clients):
    """
    Clients that delete what they create, and that sample the two agents that are never killed.

    @ivar spared: these two agents, the server first.
    @ivar certificates: when each certificate of the sidecars expires, by its serial number.
    """

    def __init__(
        self, datacenter: Datacenter, programs: Programs, outages: Outages, instances: int, output: Path, seconds: float
    ) -> None:
        """Prepare a run of so many seconds, which starts now. The samples go to the directory C{output}."""
        super().__init__(datacenter, outages, instances)
        self.spared = [datacenter.servers[0], datacenter.clients[0]]
        self.certificates: dict[str, float] = {}
        self._programs = programs
        self._output = output
        self._seconds = seconds
        self._start = time.monotonic()
        self._keys = itertools.cycle(range(KEYS))
        self._unverified: dict[str, _Write] = {}
        self._lost: set[bytes] = set()
        self._soak = soak.Agents(datacenter, self.spared, *map(datacenter.connect, self.spared))
        self._rounds = itertools.count()
        self._has_leftovers = False

    def work(self) -> list[Work]:
        """Return what the threads do."""
        server, client = self.spared
        return [
            *super().work(),
            *[Work(self.sample, agent, SAMPLE_SECONDS) for agent in self.spared],
            *[Work(self.certificate, agent, 10.0, ("envoy",)) for agent in self._datacenter.clients],
            Work(self.verification, server, 3.0, ("leader", "follower")),
            Work(self.churn, client, 1.0),
            *[Work(self.refusal, agent, 0.5) for agent in self.spared],
            *[Work(self.python_service, agent, 1.0, (agent.name,)) for agent in self._datacenter.clients],
        ]

    def key(self, agent: SecuredAgent, api: Connection) -> None:
        """Write a new value to a key that does not wait for its verification."""
        key, value = f"written/{next(self._keys):05}", str(uuid.uuid4()).encode()
        if key in self._unverified:
            raise RequestFailed(f"the last write of {key} is not verified yet")
        if api.put(f"kv/{key}", value) is not True:
            raise RequestFailed(f"{key} was not written")
        self._unverified[key] = _Write(value, time.monotonic())

    def verification(self, agent: SecuredAgent, api: Connection) -> None:
        """Verify the writes that are old enough, and delete their keys."""
        self._verify_until(time.monotonic() - KEPT_SECONDS, api)

    def count_lost_writes(self) -> int:
        """Verify the remaining writes, and count all that any server did not have."""
        with closing(self._datacenter.connect(self.spared[0])) as api:
            self._verify_until(time.monotonic(), api)
        return len(self._lost)

    def _verify_until(self, latest: float, api: Connection) -> None:
        due = [key for key, write in self._unverified.copy().items() if write.at <= latest]
        for start in range(0, len(due), _TRANSACTION_OPERATIONS):
            keys = due[start : start + _TRANSACTION_OPERATIONS]
            for server in self._datacenter.servers:
                self._verify_at(server, keys)
            for key in keys:  # before the deletion, which may be applied although it fails
                del self._unverified[key]
            api.put("txn", [{"KV": {"Verb": "delete", "Key": key}} for key in keys])

    def _verify_at(self, server: SecuredAgent, keys: list[str]) -> None:
        with closing(self._datacenter.connect(server)) as api:
            results = api.put("txn?stale", [{"KV": {"Verb": "get-or-empty", "Key": key}} for key in keys])["Results"]
        for key, result in zip(keys, results, strict=True):
            expected, found = self._unverified[key].value, b64decode(result["KV"]["Value"] or "")
            if found != expected:
                self._lost.add(expected)
                print(f"{time.strftime('%X')} {server.name} has {key} = {found!r}, not {expected!r}", file=sys.stderr)

    def churn(self, agent: SecuredAgent, api: Connection) -> None:
        """Run each kind of C{soak}'s churn once."""
        if self._has_leftovers:
            self._delete_leftovers()
        self._has_leftovers, number = True, next(self._rounds)
        for kind in soak.KINDS:
            kind(self._soak, f"{kind.__name__}-{number:07}")
        self._has_leftovers = False

    def _delete_leftovers(self) -> None:
        """Delete the services and sessions of a failed round, which have timers. The rest takes only a few bytes."""
        api = self._soak.client
        for service in api.get("agent/services"):
            if service.startswith("services-"):
                api.put(f"agent/service/deregister/{service}")
        for session in api.get("session/list"):
            if session["Name"].startswith("sessions-"):
                api.put(f"session/destroy/{session['ID']}")

    def refusal(self, agent: SecuredAgent, api: Connection) -> None:
        """Send a request that must fail."""
        request = random.choice(_REFUSED)
        with suppress(RequestFailed):
            api.request(*request)
            raise ValueError(f"{request} has succeeded")

    def python_service(self, agent: SecuredAgent, api: Connection) -> None:
        """Call the agent's Python service through the mesh."""
        self._programs.call_service(agent).raise_for_status()

    def certificate(self, agent: SecuredAgent, api: Connection) -> None:
        """Check that the agent's sidecar has a valid certificate. Its open connections would outlast an expired one."""
        with closing(http.client.HTTPConnection(agent.host, ENVOY_ADMIN_PORT, timeout=20)) as envoy:
            envoy.request("GET", "/certs")
            contexts = json.load(envoy.getresponse())["certificates"]
        expiries = {
            leaf["serial_number"]: datetime.fromisoformat(leaf["expiration_time"]).timestamp()
            for context in contexts
            for leaf in context["cert_chain"]
        }
        self.certificates.update(expiries)
        if max(expiries.values(), default=0) < time.time():
            raise RequestFailed("the sidecar has no valid certificate")

    def sample(self, agent: SecuredAgent, api: Connection) -> None:
        """Measure the agent, and append the sample to the file."""
        sample = take_sample(agent, api, self._datacenter.management)
        sample["services"] = round(self._programs.services_mb(), 2)
        progress = {"seconds": round(time.monotonic() - self._start, 1), "actions": self.count_actions()}
        append_sample(self._output, {**progress, "duration": self._seconds, **sample})
