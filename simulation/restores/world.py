"""
Simulates a secured cluster whose operator replaces credentials and restores snapshots, in place and on new servers.

A fault may begin at any moment of an operation, which the operator repeats until it succeeds. The rules are those of
docs/backups.md. They are checked after each operation, from what the HTTP API shows.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any
from uuid import UUID

from twisted.python.failure import Failure

from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.invariants import InvariantViolated
from simulation.outages.datacenter import choose
from txconsul.connect.ca.signing import new_key
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import Body, MemoryAgent
from txconsul.testing.memory_cluster import MemoryCluster

#: The number of operations in a world, and their weights.
STEPS = 12
OPERATIONS = {"save": 2.0, "replace_token": 2.0, "replace_key": 1.0, "mistake": 1.0, "restore": 4.0, "move": 1.0}
#: The weights of the faults, which begin within so many seconds of a request and last so many.
FAULTS = {"": 3.0, "kill": 2.0, "power_failure": 2.0, "cut_off": 2.0}
FAULT_DELAY_SECONDS, FAULT_SECONDS = 0.08, (1.0, 15.0)
#: How long a request may take, and how long the operator repeats it.
TIMEOUT_SECONDS, RECOVERY_SECONDS = 15.0, 120.0
#: The most seconds between the last snapshot and the loss of all servers.
AGE_SECONDS = 12 * 3600.0

_MANAGEMENT = {"Policies": [{"Name": "global-management"}]}
_CA = "connect/ca/configuration"


class RestoresWorld:
    """
    One secured datacenter.

    @ivar faults: the last fault.
    @ivar checked: how often each rule applied.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "restores"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """
        Build a simulated cluster from a seed.

        @param servers: their number, or None to let the seed choose.
        """
        rng = self._rng = Random(f"restores {seed}")
        self.seed, self.size, self.histories_checked = seed, servers or rng.choice((1, 3, 3)), 0
        settings = {"autopilot": {"server_stabilization_time": "1s"}}
        self._cluster = MemoryCluster(self.size, seed=seed, secure=True, configuration=settings)
        self.clock, self.transcript, self.faults = self._cluster.clock, Transcript(), ""
        self.checked: Counter[str] = Counter()
        self._violation: InvariantViolated | None = None
        self._saved: list[bytes] = []
        #: The operator's management token, and the deleted ones.
        self._token, self._deleted = "", list[str]()
        #: The root that must be active, and the highest index that a client has seen.
        self._root, self._index = "", 0

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop soon after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        with logged_failures(self._failed):
            self._token = self._cluster.start().management_token
            for server in self._cluster.servers:
                server.disk.sync_seconds = lambda: self._rng.uniform(0.001, 0.01)
            self._cluster.advance(15.0)
            self._root = self._active_root()
            self._save()
            for _ in range(STEPS):
                if until is not None and self.clock.now > until:
                    return
                self._trace(operation := choose(self._rng, OPERATIONS))
                getattr(self, f"_{operation}")()
                self._check()

    # ---- operations ----

    def _save(self) -> None:
        self._saved.append(self._insist("GET", "snapshot").body)

    def _replace_token(self) -> None:
        old, self._token = self._token, self._insist("PUT", "acl/token", _MANAGEMENT).json()["SecretID"]
        self._delete(old)

    def _delete(self, secret: str) -> None:
        accessor = self._insist("GET", "acl/token/self?consistent", token=secret).json()["AccessorID"]
        self._with_fault("DELETE", f"acl/token/{accessor}", is_done=lambda response: response.status == 404)
        self._deleted.append(secret)

    def _replace_key(self) -> None:
        settings = self._insist("GET", _CA).json()["Config"] | {
            "PrivateKey": new_key("ec", 256, self._rng.randbytes)[1]
        }
        self._with_fault("PUT", _CA, {"Provider": "consul", "Config": settings})
        self._root = self._active_root()

    def _mistake(self) -> None:
        """Save a snapshot, and create a management token that its restore must take back."""
        self._save()
        secret = self._insist("PUT", "acl/token", _MANAGEMENT).json()["SecretID"]
        self._with_fault("PUT", "snapshot", self._saved[-1])
        self._require("mistakes_are_undone", not self._works(secret), "a mistaken token still works")

    def _restore(self) -> None:
        self._with_fault("PUT", "snapshot", self._rng.choice(self._saved))

    def _move(self) -> None:
        """Lose all servers some time after a snapshot. Restore it on new ones, perhaps after or before another."""
        cluster, rng = self._cluster, self._rng
        self._save()
        for _ in range(rng.randrange(30)):
            self._write()
        age = rng.uniform(0.0, AGE_SECONDS)
        for server in cluster.servers:
            server.kill(silent=True)
            server.rebuild(str(UUID(bytes=rng.randbytes(16), version=4)))
            server.invitation = ""
        for agent in cluster.agents.values():
            agent.wall_offset += age
        first, *others = cluster.servers
        first.start()
        cluster.until(lambda: "management.token" in first.files, RECOVERY_SECONDS)
        successor, self._token = self._token, first.files["management.token"].decode().strip()
        archives = [self._saved[-1], *rng.sample(self._saved, rng.randrange(2))]
        for archive in rng.sample(archives, len(archives)):
            self._with_fault("PUT", "snapshot", archive)
        self._require("successors_work", self._works(successor), "the last snapshot's management token is refused")
        self._delete(successor)
        for server in others:
            server.invitation = self._insist("PUT", "invitation", {"Role": "server"}).json()["Invitation"]
            server.start()
        cluster.advance(30.0)

    # ---- rules ----

    def _check(self) -> None:
        self._require("successors_work", self._works(self._token), "the operator's management token is refused")
        for secret in self._deleted:
            self._require("deleted_tokens_stay_deleted", not self._works(secret), "a deleted management token works")
        self._require("replaced_keys_stay_replaced", self._active_root() == self._root, "another root is active")
        self._write()
        if self._violation is not None:
            raise self._violation

    def _write(self) -> None:
        self._insist("PUT", "kv/counter", str(self._index))
        last, self._index = self._index, self._insist("GET", "kv/counter?consistent").json()[0]["ModifyIndex"]
        self._require("indexes_grow", last < self._index, f"a write has the index {self._index} after {last}")
        self._require("indexes_fit_31_bits", self._index < 2**31, f"a write has the index {self._index}")

    def _works(self, secret: str) -> bool:
        response = self._insist(
            "GET", "acl/tokens?consistent", token=secret, is_done=lambda response: response.status == 403
        )
        return response.status == 200

    def _active_root(self) -> str:
        root: str = self._insist("GET", "connect/ca/roots?consistent").json()["ActiveRootID"]
        return root

    def _require(self, rule: str, holds: bool, text: str) -> None:
        self.checked[rule] += 1
        if not holds:
            raise self._violation or InvariantViolated(rule, text)

    def _failed(self, reason: Failure) -> None:
        self._violation = self._violation or as_violation(reason)

    def _trace(self, line: str) -> None:
        self.transcript.add(self.clock.now, f"*> {line}")

    # ---- requests and faults ----

    def _insist(
        self,
        method: str,
        target: str,
        body: Body = b"",
        token: str = "",
        is_done: Callable[[Response], bool] = lambda response: False,
    ) -> Response:
        """Repeat a request at running servers until it gets status 200 or is done otherwise."""
        deadline, problem = self.clock.now + RECOVERY_SECONDS, "no agent runs"
        while self.clock.now < deadline:
            if running := [agent for agent in self._cluster.servers if agent.agent is not None]:
                agent, problem = self._rng.choice(running), "no response"
                with suppress(Exception):  # the connection broke, or timed out
                    request = agent.request(method, f"/v1/{target}", body, {"X-Consul-Token": token or self._token})
                    response = self._cluster.result(request, TIMEOUT_SECONDS)
                    if response.status == 200 or is_done(response):
                        return response
                    problem = f"{response.status} {response.text[:200]}"
                self._trace(f"{agent.name} {method} {target}: {problem}")
            self._cluster.advance(1.0)
        raise self._violation or InvariantViolated("operator_succeeds", f"{method} {target}: {problem}")

    def _with_fault(self, method: str, target: str, body: Body = b"", **options: Any) -> None:
        """Send a request as L{_insist} does, while a fault may begin. Return when the fault has ended."""
        rng, clock = self._rng, self.clock
        self.faults = fault = choose(rng, FAULTS)
        servers = [server for server in self._cluster.servers if server.is_up]
        victim = rng.choice([*servers, *[server for server in servers if server.leads] * 3])
        begins = rng.uniform(0.0, FAULT_DELAY_SECONDS)
        ends = clock.now + begins + rng.uniform(*FAULT_SECONDS)
        if fault:
            clock.callLater(begins, self._begin_fault, fault, victim)
            clock.callLater(ends - clock.now, self._cluster.mend if fault == "cut_off" else victim.start)
        self._insist(method, target, body, **options)
        if fault:
            self._cluster.advance(max(0.0, ends - clock.now) + 5.0)

    def _begin_fault(self, fault: str, victim: MemoryAgent) -> None:
        self._trace(f"{fault} of {victim.name}")
        if fault == "cut_off":
            self._cluster.part([victim.name], [name for name in self._cluster.agents if name != victim.name])
        else:
            victim.kill(silent=fault == "power_failure", loses=self._rng)
