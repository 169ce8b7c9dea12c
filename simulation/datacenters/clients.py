"""Clients of a simulated federation. They check the rules about single requests: isolation, silence and failover."""

from collections import Counter
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.protocol import DatagramProtocol

from simulation.agents_clients import WorkloadClient
from simulation.datacenters.federation import (
    TIMEOUT_SECONDS,
    USER_TOKEN,
    NoResponse,
    address_in,
    others,
)
from simulation.datacenters.troubles import Trouble
from simulation.invariants import InvariantViolated
from txconsul.api.dns import message
from txconsul.net.memory.ports import DatagramPort
from txconsul.testing.memory_agent import Body, MemoryAgent

if TYPE_CHECKING:
    from simulation.datacenters.world import DatacentersWorld

#: The limit for a request that nothing disturbs, and for a call to a datacenter whose servers are all given up.
PROMPT_SECONDS = 1.0
#: The time in which a silent server is noticed.
NOTICE_SECONDS = 3.0
#: How much longer a request waits that no other server can take.
PATIENCE_SECONDS = 8.0
#: What "a few round trips" may add to that on a slow link. On a good one, they are part of L{PROMPT_SECONDS}.
ROUND_TRIPS_SECONDS = 6.0
#: How long a DNS client waits. It is too short to wait until a silent datacenter is noticed.
DNS_SECONDS = 3.0
#: The wait of blocking queries: longer than a silent server may go unnoticed.
WAIT_SECONDS = 4


class RequestOutcome(NamedTuple):
    """
    @ivar status: of HTTP; for DNS, 200 if there is an answer. 0 if there was no response.
    @ivar text: the body, or the address in the answer.
    """

    request: str
    since: float
    seconds: float
    status: int
    text: str

    def __str__(self) -> str:
        return f"{self.request}: {self.status} after {self.seconds:.3f} s"


class FederationClient(WorkloadClient):
    """A client of the agents of one datacenter. @cvar pause: seconds between two steps, on average."""

    pause = 1.0

    def __init__(self, world: DatacentersWorld, dc: str) -> None:
        super().__init__(world, 0, Random(f"{self.name} {dc} {world.seed}"))
        self.client = f"{self.name}-{dc}"
        self._dc = dc
        self._federation, self._troubles, self._faults = world.federation, world.troubles, world.faults
        self._checked = world.checked
        self._waits: Counter[tuple[str, int]] = Counter()

    def _any_agent(self) -> MemoryAgent:
        return self._rng.choice(self._federation.agents[self._dc])

    async def _http(
        self, agent: MemoryAgent, method: str, target: str, body: Body = b"", token: str = USER_TOKEN
    ) -> RequestOutcome:
        since = self._federation.clock.now
        try:
            response = await self._federation.send(agent, method, target, body, token=token)
            status, text = response.status, response.text
        except NoResponse:
            status, text = 0, ""
        return self._outcome(f"{agent.name} {method} {target}", since, status, text)

    async def _dns(self, agent: MemoryAgent, name: str) -> RequestOutcome:
        clock, receiver = self._federation.clock, _DNSReceiver()
        since = clock.now
        port = await self._federation.cluster.client.datagrams("udp:0", receiver)
        query = message.Message(id=1, questions=[message.Question(message.make_name(name), message.A)])
        assert isinstance(port, DatagramPort)
        port.write(message.encode(query), (agent.address, 8600))
        try:
            response = message.decode(await receiver.received.addTimeout(TIMEOUT_SECONDS, clock))
            addresses = [".".join(map(str, bytes(record.data[0]))) for record in response.answer]  # type: ignore[arg-type]
            status, text = (200, addresses[0]) if addresses else (500, f"no answer, code {response.rcode}")
        except DeferredTimeout:
            status, text = 0, ""
        port.stopListening()
        return self._outcome(f"{agent.name} DNS {name}", since, status, text)

    def _outcome(self, request: str, since: float, status: int, text: str) -> RequestOutcome:
        outcome = RequestOutcome(request, since, self._federation.clock.now - since, status, text)
        self._world.trace(f"{self.client}> {outcome} {text[:160] if status != 200 else ''}")
        if status != 200 or outcome.seconds > PROMPT_SECONDS:  # the cause may be newer than the last observation
            self._troubles.observe()
        return outcome

    def _require(self, invariant: str, holds: bool, outcome: RequestOutcome, expected: str) -> None:
        """@raise InvariantViolated: the rule does not hold."""
        self._checked[invariant] += 1
        if not holds:
            error = f" ({outcome.text[:200]})" if outcome.status not in (0, 200) else ""
            raise InvariantViolated(invariant, f"{outcome}{error}, but {expected}", (self.client, "*"))

    def _require_success(self, invariant: str, outcome: RequestOutcome, seconds: float) -> None:
        holds = outcome.status == 200 and outcome.seconds <= seconds
        self._require(invariant, holds, outcome, f"it must succeed within {seconds:g} s")

    def _require_one_wait(self, invariant: str, outcome: RequestOutcome, target: str, changes: int) -> None:
        """Each agent may wait once for each fault. @param changes: L{Troubles.changes} before the request."""
        if outcome.seconds > PROMPT_SECONDS:
            self._waits[target, changes] += 1
            holds = self._waits[target, changes] <= len(self._federation.agents[self._dc])
            self._require(invariant, holds, outcome, "each agent has already waited once")


class _DNSReceiver(DatagramProtocol):
    def __init__(self) -> None:
        self.received: Deferred[bytes] = Deferred()

    def datagramReceived(self, datagram: bytes, addr: object) -> None:
        self.received.callback(datagram)


class LocalClient(FederationClient):
    """Sends requests that need only the data of its own datacenter."""

    name = "local"
    pause = 1.2

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        changes, cold = self._troubles.changes, self._federation.without_token(self._dc)
        if not cold:
            self._check(await self._request(self._any_agent()), changes)
            return
        try:
            await self._federation.cache_token(self._rng.choice(cold))
        except NoResponse as error:
            self._world.trace(f"{self.client}> {error}")

    async def _request(self, agent: MemoryAgent) -> RequestOutcome:
        rng, value = self._rng, self._world.next_value()
        if rng.random() < 0.2:
            return await self._dns(agent, rng.choice(("near.service.consul", "near.query.consul")))
        requests: list[tuple[str, str, Body]] = [
            ("PUT", "/v1/kv/local", value),
            ("PUT", "/v1/txn", [{"KV": {"Verb": "delete", "Key": "local"}}]),
            ("PUT", "/v1/catalog/register", {"Node": "other", "Address": "192.0.2.9", "NodeMeta": {"value": value}}),
            ("GET", "/v1/health/service/near", b""),
            ("GET", "/v1/health/service/near?stale", b""),
            ("GET", "/v1/catalog/service/near?consistent", b""),
            ("GET", "/v1/catalog/datacenters", b""),
            ("GET", "/v1/query/near/execute", b""),
            ("GET", "/v1/config/service-defaults/first", b""),
            ("GET", "/v1/connect/intentions/check?source=web&destination=near", b""),
            ("GET", "/v1/discovery-chain/near", b""),
            ("GET", f"/v1/agent/connect/ca/leaf/{value}", b""),
        ]
        return await self._http(agent, *rng.choice(requests))

    def _check(self, outcome: RequestOutcome, changes: int) -> None:
        troubles, dc, since = self._troubles, self._dc, outcome.since
        primary = troubles.primary_of(dc)
        if not troubles.is_healthy(since, dc) or self._federation.without_token(dc):
            return
        if troubles.resolves_tokens(since, dc):
            self._require_success("datacenters_are_isolated", outcome, PROMPT_SECONDS)
            return
        if troubles.had(since, Trouble.EMPTY, primary):  # it says that the token does not exist
            return
        is_slow = troubles.had(since, Trouble.SLOW, dc, primary) or (dc, primary) in self._faults.still_heard
        seconds = TIMEOUT_SECONDS if is_slow else NOTICE_SECONDS + PROMPT_SECONDS
        if self._federation.down_policy == "deny":
            if "query" in outcome.request and address_in(dc) not in outcome.text:
                return  # the token could not see the local instance, so the query needed the other datacenters
            holds = outcome.status != 0 and outcome.seconds <= seconds
            self._require("cached_tokens_wait_once", holds, outcome, f"it must end within {seconds:g} s")
        else:
            self._require_success("cached_tokens_wait_once", outcome, seconds)
        if not is_slow:
            self._require_one_wait("cached_tokens_wait_once", outcome, primary, changes)


class RemoteClient(FederationClient):
    """
    Reads from other datacenters, and creates sessions there. The server chooses the ID of a session, so a write that
    is applied twice leaves two with the same name.
    """

    name = "remote"
    pause = 1.0

    def __init__(self, world: DatacentersWorld, dc: str) -> None:
        super().__init__(world, dc)
        self._sessions = world.sessions
        #: For each run of a server and each datacenter, the start of the outage in which a call has already failed.
        self._given_up: dict[tuple[str, int, str], float] = {}

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        rng, agent, changes = self._rng, self._any_agent(), self._troubles.changes
        target = rng.choice([dc for dc in others(self._dc) if dc in self._federation.ready])
        choice = rng.random()
        if choice < 0.25:
            await self._write(agent, target)
        elif choice < 0.3:
            query = f"dc={target}&index=1000000&wait={WAIT_SECONDS}s"
            outcome = await self._http(agent, "GET", f"/v1/catalog/service/near?{query}")
            if self._can_succeed(outcome.since, agent, target):
                self._require_success("remote_requests_succeed", outcome, TIMEOUT_SECONDS)
        else:
            mode = rng.choice(("", "&stale", "&consistent"))
            outcome = await self._http(agent, "GET", f"/v1/catalog/service/near?dc={target}{mode}")
            self._check_read(outcome, agent, target, changes)

    def _can_succeed(self, since: float, agent: MemoryAgent, target: str) -> bool:
        troubles = self._troubles
        if not troubles.has_link(since, self._dc, target) or not troubles.can_send(since, agent):
            return False
        return troubles.is_available(since, target) and troubles.resolves_tokens(since, target)

    async def _write(self, agent: MemoryAgent, target: str) -> None:
        name = self._world.next_value()
        session = {"Name": name, "Node": "host", "NodeChecks": []}
        outcome = await self._http(agent, "PUT", f"/v1/session/create?dc={target}", session)
        if outcome.status == 200:
            self._sessions[target].append(name)
        since = outcome.since
        if self._can_succeed(since, agent, target) and not self._troubles.impaired(since, target):
            self._require_success("remote_requests_succeed", outcome, self._limit(since, target))

    def _limit(self, since: float, target: str) -> float:
        if self._troubles.had(since, Trouble.SLOW, self._dc, target):
            return TIMEOUT_SECONDS
        return PROMPT_SECONDS + (NOTICE_SECONDS if self._troubles.impaired(since, target) else 0)

    def _check_read(self, outcome: RequestOutcome, agent: MemoryAgent, target: str, changes: int) -> None:
        troubles, since = self._troubles, outcome.since
        silent_since = self._faults.silent_since(self._dc, target)
        if silent_since <= since and troubles.can_send(since, agent):
            self._check_failure(outcome, agent, target, silent_since)
        elif self._can_succeed(since, agent, target):
            invariant = "silent_servers_are_avoided" if troubles.impaired(since, target) else "remote_requests_succeed"
            self._require_success(invariant, outcome, self._limit(since, target))
            if not troubles.had(since, Trouble.SLOW, self._dc, target):
                self._require_one_wait(invariant, outcome, target, changes)

    def _check_failure(self, outcome: RequestOutcome, agent: MemoryAgent, target: str, silent_since: float) -> None:
        """The first call of a server waits until the datacenter is given up. Later ones fail at once."""
        key, seconds = (agent.name, agent.runs, target), PROMPT_SECONDS
        if (self._dc, target) in self._faults.still_heard:
            seconds = TIMEOUT_SECONDS + PATIENCE_SECONDS
        elif not agent.is_server or self._given_up.get(key) != silent_since:
            seconds += NOTICE_SECONDS + PATIENCE_SECONDS
            seconds += ROUND_TRIPS_SECONDS if self._troubles.had(0, Trouble.SLOW, self._dc, target) else 0
        if outcome.status == 0 and seconds > TIMEOUT_SECONDS:  # the client has given up first
            return
        if target in outcome.text:  # otherwise it has restarted, and has yet to hear of these servers
            self._given_up[key] = silent_since
        is_named = target in outcome.text or self._troubles.had(outcome.since, Trouble.UNJOINED, self._dc, target)
        holds = outcome.status >= 500 and is_named and outcome.seconds <= seconds
        self._require("silent_datacenters_fail_fast", holds, outcome, f"it must name {target} within {seconds:g} s")


class FailoverClient(FederationClient):
    """Asks DNS for a prepared query whose service runs only in the other datacenters."""

    name = "failover"
    pause = 3.0

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        agent, troubles, dc = self._any_agent(), self._troubles, self._dc
        outcome = await self._dns(agent, "shop.query.consul")
        since, order = outcome.since, self._federation.failover[dc]
        healthy = [
            other
            for other in order or others(dc)
            if other in self._federation.ready
            and troubles.is_undisturbed(since, dc, other)
            and troubles.resolves_tokens(since, other)
        ]
        if not healthy or not troubles.can_send(since, agent):
            return
        self._require_success("queries_fail_over", outcome, DNS_SECONDS)
        if order:
            allowed = [address_in(other) for other in order[: order.index(healthy[0]) + 1]]
            self._require("queries_fail_over", outcome.text in allowed, outcome, f"{healthy[0]} comes first")
