"""
Unregistered programs on the client agent's machine: callers in the mesh, and readers of kept keys.

A deletion counts as I{learned} once the agent has had time to notice it, and for one read once that has shown it.
"""

from collections import defaultdict
from collections.abc import Callable
from random import Random
from typing import NamedTuple

from twisted.internet.defer import Deferred

from simulation.outages.datacenter import OutageDatacenter
from simulation.outages.machine import SimulatedMachine
from txconsul.net.http_client.http1 import Response
from txconsul.records.mesh.subscriptions import CHAIN, INSTANCES, LEAF, PATH, ROOTS
from txconsul.testing.memory_agent import Body

#: Each program has a token of its own, and the certificate of a service with its name.
PROGRAMS = ("front", "worker", "report")
#: The keys of the settings, and one that expires.
KEYS, LEASE = ("app/a", "app/b", "app/c"), "app/lease"
FOLDER = "/v1/kv/app/?recurse&kept"
#: How long a program waits for a response, and how long a caller runs.
_PATIENT_SECONDS, _RUN_SECONDS = 12.0, 2.0


class ProgramRead(NamedTuple):
    """A request of a program."""

    program: str
    target: str


def reads_of(program: str) -> list[ProgramRead]:
    """Return the requests for all that a program needs from its agent."""
    mesh = [f"/v1/agent/connect/ca/leaf/{program}", "/v1/discovery-chain/api?cached"]
    return [ProgramRead(program, target) for target in (*mesh, FOLDER, *(f"/v1/kv/{key}?kept" for key in KEYS))]


class SimulatedPrograms:
    """
    Runs the programs, deletes their keys and tokens, and checks what they get.

    @ivar deleted: the deleted keys, and the programs whose tokens are deleted.
    """

    def __init__(
        self, datacenter: OutageDatacenter, machine: SimulatedMachine, rng: Random, trace: Callable[[str], None]
    ) -> None:
        """Create the keys and the tokens."""
        self._dc = dc = datacenter
        self._machine = machine
        self._rng = rng
        self._trace = trace
        self.deleted: set[str] = set()
        self._learned: defaultdict[ProgramRead, set[str]] = defaultdict(set)
        self._tokens: dict[str, dict[str, str]] = defaultdict(lambda: {"SecretID": ""})
        for key in KEYS:
            dc.request("PUT", f"/v1/kv/{key}", b"value")
        dc.request("PUT", f"/v1/txconsul/kv/{LEASE}?ttl=10h", b"value")
        if dc.has_acls:
            dc.request("PUT", "/v1/acl/policy", {"Name": "app", "Rules": 'key_prefix "app/" { policy = "read" }'})
            for name in PROGRAMS:
                rights = {"ServiceIdentities": [{"ServiceName": name}], "Policies": [{"Name": "app"}]}
                self._tokens[name] = dc.request("PUT", "/v1/acl/token", rights).json()

    def _send(self, program: str, target: str, seconds: float = _PATIENT_SECONDS, body: Body = b"") -> Response | None:
        sending = self._machine.send(self._tokens[program]["SecretID"], target, seconds, body)
        return self._dc.cluster.result(Deferred.fromCoroutine(sending))

    def run(self, program: str) -> None:
        """Let a program open the stream of the mesh, read its keys, and end."""
        self._trace(f"{program} runs")
        wanted = (ROOTS, ""), (LEAF, program), (CHAIN, "api"), (INSTANCES, "api")
        self._send(
            program, PATH, _RUN_SECONDS, {"Subscriptions": [{"Kind": kind, "Name": name} for kind, name in wanted]}
        )
        for read in reads_of(program):
            self.read(read)

    def delete_key(self) -> str:
        """Delete a key that exists, and return it."""
        key = self._rng.choice(sorted({*KEYS} - self.deleted))
        self._trace(f"{key} is deleted")
        self._dc.request("DELETE", f"/v1/kv/{key}")
        self.deleted.add(key)
        return key

    def delete_token(self) -> None:
        """Delete the token of a program, if there are ACLs."""
        if self._dc.has_acls:
            program = self._rng.choice(PROGRAMS)
            self._trace(f"the token of {program} is deleted")
            self._dc.request("DELETE", f"/v1/acl/token/{self._tokens[program]['AccessorID']}")
            self.deleted.add(program)

    def learn_all(self) -> None:
        """Record that the agent has had time to notice all deletions."""
        for program in PROGRAMS:
            for read in reads_of(program):
                self._learned[read] |= self.deleted

    def read(self, read: ProgramRead) -> set[str] | None:
        """Send a request, and check its response. Return the keys in it; None if it has failed."""
        response = self._send(*read)
        if response is None or response.status not in (200, 404):
            return None
        is_for_keys = read.target.startswith("/v1/kv/")
        keys = {entry["Key"] for entry in response.json()} if is_for_keys and response.status == 200 else set()
        returned = sorted({read.program, *keys} & self._learned[read])
        self._machine.require("deletions_are_kept", not returned, f"{read} serves {returned}")
        if "age" in response.headers:
            self._machine.require("nothing_expired_is_used", LEASE not in keys, f"{read} has an old key that expires")
        if is_for_keys and (read.target == FOLDER or not keys):
            self._learned[read] |= self.deleted.intersection(KEYS) - keys
        return keys

    def caller_files(self) -> set[str]:
        """Return the names of the files that a caller or a reader of keys owns."""
        return {name for name, data in self._dc.disk.contents.items() if b"\0caller " in data}
