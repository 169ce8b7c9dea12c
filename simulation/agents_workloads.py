"""The kinds of clients for agents; see L{Workload}."""

from base64 import b64decode, b64encode
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from simulation.agents_clients import DATACENTER, ClientWorld, Lost, NoEffect, ResponseRow, Workload, WorkloadClient
from simulation.invariants import InvariantViolated, no_response_from_before
from txconsul.state.store import Store
from txconsul.testing.linearizability import History, Model
from txconsul.testing.memory_agent import MemoryAgent
from txconsul.testing.models import Appended, Lock, Register

#: The configuration for L{RenewingClient}: short TTLs, so that many sessions expire during the faults.
SHORT_SESSIONS: dict[str, object] = {"session_ttl_min": "1s"}
#: The node of its sessions. It has no agent and no check, so only the TTL ends them.
RENEWING_NODE = "renewer"


def _decode_value(row: ResponseRow) -> str:
    """The value of a key."""
    return b64decode(row["Value"] or "").decode()


class Registers(Workload):
    """Keys that are written, deleted, and changed by compare-and-set."""

    name = "registers"
    model: Model = Register()
    keys = ("r0", "r1", "r2")

    def model_state(self, rows: list[ResponseRow]) -> str | None:
        """See L{Workload}."""
        return _decode_value(rows[0]) if rows else None

    async def change(self, key: str) -> None:
        """See L{Workload}."""
        choice, value = self._rng.random(), self._world.next_value()
        if choice < 0.5:
            await self.perform(key, ("write", value), "PUT", f"/v1/kv/{key}", value)
        elif choice < 0.6:
            await self.perform(key, ("delete",), "DELETE", f"/v1/kv/{key}")
        else:
            rows = self._rows.get(key, [])
            index = rows[0]["ModifyIndex"] if rows else 0
            await self.perform(key, ("cas", self.model_state(rows), value), "PUT", f"/v1/kv/{key}?cas={index}", value)


class Appending(Workload):
    """Lists that grow by transactions: write the longer list if the key has not changed."""

    name = "appending"
    model: Model = Appended()
    keys = ("l0", "l1")

    def model_state(self, rows: list[ResponseRow]) -> tuple[str, ...]:
        """See L{Workload}."""
        return tuple(_decode_value(rows[0]).split(",")) if rows else ()

    async def change(self, key: str) -> None:
        """See L{Workload}."""
        await self.read(key, self._rng.choice(self.modes))
        rows, element = self._rows[key], self._world.next_value()
        elements = self.model_state(rows)
        unchanged = {"Verb": "check-index", "Index": rows[0]["ModifyIndex"]} if rows else {"Verb": "check-not-exists"}
        value = b64encode(",".join([*elements, element]).encode()).decode()
        operations = [{"KV": {**unchanged, "Key": key}}, {"KV": {"Verb": "set", "Key": key, "Value": value}}]
        input = ("append", elements, element)
        await self.perform(
            key, input, "PUT", "/v1/txn", operations, parse_output=lambda response: response.status == 200
        )


class Locking(Workload):
    """Locks that sessions acquire and release, and that are lost when the session ends."""

    name = "locking"
    model: Model = Lock()
    keys = ("k0", "k1")
    reads = 0.3

    #: The node of the sessions. No check ends them, and the node does not belong to a server, whose removal would end
    #: them too.
    _NODE = "locker"

    def __init__(self, world: ClientWorld, number: int, rng: Random, history: History) -> None:
        super().__init__(world, number, rng, history)
        self._sessions: dict[str, str] = {}

    def model_state(self, rows: list[ResponseRow]) -> str | None:
        """See L{Workload}."""
        return rows[0].get("Session", "") if rows else ""

    async def change(self, key: str) -> None:
        """See L{Workload}."""
        choice, session = self._rng.random(), self._sessions.get(key)
        if session is None:
            # A session is used for one lock only, so that its end affects one key.
            await self.request(
                "PUT", "/v1/catalog/register", {"Datacenter": DATACENTER, "Node": self._NODE, "Address": "192.0.2.2"}
            )
            # The model of a lock has no time, so there is no lock delay. RenewingClient has sessions with a TTL.
            settings = {"LockDelay": "0s", "NodeChecks": [], "Name": self.client, "Node": self._NODE}
            self._sessions[key] = (await self.request("PUT", "/v1/session/create", settings)).json()["ID"]
        elif choice < 0.5:
            await self.perform(key, ("acquire", session), "PUT", f"/v1/kv/{key}?acquire={session}", self.client)
        elif choice < 0.85:
            await self.perform(key, ("release", session), "PUT", f"/v1/kv/{key}?release={session}", self.client)
        else:
            del self._sessions[key]
            await self.perform(key, ("destroy", session), "PUT", f"/v1/session/destroy/{session}")


class Serving(Workload):
    """Services in the catalog that change, and blocking queries for their health."""

    name = "serving"
    model: Model = Register()
    keys = ("s0", "s1")
    path = "/v1/health/service/{key}"
    modes = (*Workload.modes, "cached")
    is_streamed = True
    reads = 0.6

    def model_state(self, rows: list[ResponseRow]) -> str | None:
        """See L{Workload}."""
        return rows[0]["Service"]["Meta"]["value"] if rows else None

    async def change(self, key: str) -> None:
        """See L{Workload}."""
        value = self._world.next_value()
        service = {"ID": key, "Service": key, "Meta": {"value": value}}
        registration = {"Datacenter": DATACENTER, "Node": f"node-{key}", "Address": "192.0.2.1", "Service": service}
        await self.perform(key, ("write", value), "PUT", "/v1/catalog/register", registration)


class Running(WorkloadClient):
    """
    Services that agents register in the catalog by anti-entropy. After the recovery, the catalog must have exactly
    these.
    """

    name = "running"

    def __init__(self, world: ClientWorld, number: int, rng: Random, agents: Mapping[str, MemoryAgent]) -> None:
        super().__init__(world, number, rng)
        self._agents = agents

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        agent, name = self._rng.choice(list(self._agents.values())), self._rng.choice(("web", "db"))
        if self._rng.random() < 0.7:
            service = {"Name": name, "Meta": {"value": self._world.next_value()}}
            await self.request("PUT", "/v1/agent/service/register", service, agent=agent)
        else:
            await self.request("PUT", f"/v1/agent/service/deregister/{name}", agent=agent)

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}."""
        for agent in self._agents.values():
            datacenter = agent.configuration["datacenter"]
            runs = (await self.request("GET", "/v1/agent/services", agent=agent, datacenter=datacenter)).json()
            node = await self.request("GET", f"/v1/catalog/node/{agent.name}?consistent", datacenter=datacenter)
            known = {"Services": {}, **(node.json() or {})}["Services"]
            known.pop("consul", None)
            if {id: service["Meta"] for id, service in known.items()} != {
                id: service["Meta"] for id, service in runs.items()
            }:
                raise Lost


class StaleReading(WorkloadClient):
    """
    Sends stale reads, also to servers that were just restarted. No response may be older than the server's state in an
    earlier run, which is looked up in its store.
    """

    name = "stale reading"

    #: The requests, and functions that return the index of the server's own response.
    _TARGETS: Mapping[str, Callable[[Store], int]] = {
        "/v1/catalog/nodes?stale": lambda store: store.catalog.nodes_index(),
        "/v1/catalog/services?cached": lambda store: store.catalog.services_index(),
    }

    def __init__(self, world: ClientWorld, number: int, rng: Random, agents: Mapping[str, MemoryAgent]) -> None:
        super().__init__(world, number, rng)
        self._agents = agents
        self._first = frozenset(agents)
        #: By server and target: the number of its newest run, its index then, and its index before that run.
        self._indexes: dict[tuple[str, str], tuple[int, int, int]] = {}

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        servers = [agent for agent in self._agents.values() if agent.configuration["server"]]
        # The requests name the first datacenter, so a server of another one would not respond from its own state.
        server = self._rng.choice([server for server in servers if server.configuration["datacenter"] == DATACENTER])
        target = self._rng.choice(list(self._TARGETS))
        before = self._index_before_restart(server, target)
        response = await self.request("GET", target, agent=server)
        no_response_from_before(server.name, target, before, response.index)

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}."""
        await self.step()

    def _index_before_restart(self, server: MemoryAgent, target: str) -> int:
        """The index of the server's own state in its earlier runs; for a new server, that of any state."""
        run, now, before = self._indexes.get((server.name, target), (0, 0, 0 if server.name in self._first else 2))
        if server.runs != run:
            run, now, before = server.runs, 0, max(now, before)
        if server.agent is not None:
            now = max(now, self._TARGETS[target](server.agent.server.store))
        self._indexes[server.name, target] = (run, now, before)
        return before


@dataclass
class _Session:
    """
    What is known of a session.

    @ivar renewed_at: when the last acknowledged renewal, or the creation, was requested.
    @ivar gone_at: when a response first said that it has ended.
    """

    id: str
    ttl: float
    renewed_at: float
    gone_at: float = inf


class RenewingClient(WorkloadClient):
    """
    Keeps one session alive. It abandons the others, and renews them just when they expire.

    A session does not expire within the TTL of an acknowledged renewal. That time counts from the request, since the
    response may be delayed for any time.
    """

    name = "renewing"

    def __init__(self, world: ClientWorld, number: int, rng: Random) -> None:
        super().__init__(world, number, rng)
        self._has_node = False
        self._is_keeping = False

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        if not self._has_node:
            node = {"Datacenter": DATACENTER, "Node": RENEWING_NODE, "Address": "192.0.2.3"}
            await self.request("PUT", "/v1/catalog/register", node)
            self._has_node = True
        ttl = self._rng.choice((1.0, 2.0) if self._is_keeping else (2.0, 3.0, 10.0))
        started_at = self._world.clock.seconds()
        response = await self.request(
            "PUT", "/v1/session/create", {"Node": RENEWING_NODE, "NodeChecks": [], "TTL": f"{ttl}s"}
        )
        session = _Session(response.json()["ID"], ttl, started_at)
        self._in_background(self._renew_late(session) if self._is_keeping else self._keep(session))

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}. Nothing is renewed any more, so all sessions must end."""
        if (await self.request("GET", f"/v1/session/node/{RENEWING_NODE}?consistent")).json():
            raise Lost

    def _in_background(self, work: Coroutine[Deferred[object], object, None]) -> None:
        Deferred.fromCoroutine(work).addErrback(self._world.failed)

    async def _keep(self, session: _Session) -> None:
        """Renew a session without waiting for the responses, so that one silent agent does not end it."""
        self._is_keeping = True
        while session.gone_at == inf and not self._stopped:
            self._in_background(self._renew(session))
            await deferLater(self._world.clock, session.ttl / 5)
        self._is_keeping = False

    async def _renew_late(self, session: _Session) -> None:
        await deferLater(self._world.clock, 2 * session.ttl + self._rng.uniform(-0.01, 0.003))
        await self._renew(session)
        await deferLater(self._world.clock, session.ttl / 2)
        await self._renew(session)

    async def _renew(self, session: _Session) -> None:
        started_at = self._world.clock.seconds()
        with suppress(NoEffect, Lost):
            if (await self.request("PUT", f"/v1/session/renew/{session.id}")).status == 200:
                session.renewed_at = max(session.renewed_at, started_at)
            else:
                session.gone_at = min(session.gone_at, self._world.clock.seconds())
        if (early := session.renewed_at + session.ttl - session.gone_at) > 0:
            text = f"the session {session.id} has expired at least {early:.3f} s early"
            raise InvariantViolated("renewed_sessions_stay", text, (self.client,))


#: All kinds.
WORKLOADS: tuple[type[Workload], ...] = (Registers, Appending, Locking, Serving)
