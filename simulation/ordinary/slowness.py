"""Steps in which disks or links are evenly slow, or clients give up early. No agent has much to do in any of them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import LoopingCall

from simulation.ordinary.machine import OrdinaryMachine
from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.site import OWNER_KEY, OrdinaryDatacenter, OrdinarySite
from txconsul.net.memory import Conditions

#: How long things are slow.
SLOW_SECONDS = 40.0
#: How long a patient client waits for a response, and the interval of its requests.
PATIENT_SECONDS, PATIENT_INTERVAL = 60.0, 2.0
#: The usual durations of a sync on a slow disk.
SYNC_SECONDS = (0.1, 0.5, 1.5, 1.5)
#: The round trips between all machines, of client agents, and between datacenters: up to the manual's limits.
LAN_ROUND_TRIPS, CLIENT_ROUND_TRIPS, WAN_ROUND_TRIPS = (0.1, 0.3), (0.5, 2.0, 3.0), (0.3, 1.5, 3.5, 4.0)
#: The rates of the last two kinds of links, in Mbit/s.
RATES = (2.0, 100.0)
#: The timeouts of impatient clients, and the interval of their requests.
IMPATIENT_SECONDS, IMPATIENT_INTERVAL = (0.2, 1.0, 2.0), 0.2
#: The number of an application's watches. Twice as many exceed the limit of connections.
WATCHES = 120
#: An idle follower reports a lower age: two of the longest pauses between heartbeats.
IDLE_AGE_MS = 2000
_OVERLOAD_STATUSES = ("429", "503")
_CACHED = "/v1/catalog/service/consul?cached"


class _Clients:
    """Send requests at fixed intervals, whatever became of the earlier ones."""

    def __init__(self, site: OrdinarySite, dc: OrdinaryDatacenter) -> None:
        self._site, self._dc = site, dc
        self._loops: list[LoopingCall] = []
        self._requests: list[Deferred[None]] = []

    def add(
        self, machine: OrdinaryMachine, request: str, interval: float, seconds: float, must_succeed_by: str = ""
    ) -> None:
        """
        Start a client.

        @param request: method and target.
        @param seconds: its timeout.
        @param must_succeed_by: the rule that any error violates. Without one, only refusals violate a rule.
        """
        site, (method, target) = self._site, request.split()

        async def send() -> None:
            result = await site.request(self._dc, machine, method, target, seconds=seconds)
            error = result if isinstance(result, str) else ""
            text = f"{request} fails at {machine}: {error}"
            site.require("idle_agents_are_not_overloaded", not error.startswith(_OVERLOAD_STATUSES), text)
            if must_succeed_by:
                site.require(must_succeed_by, not error, text)

        loop = LoopingCall(lambda: self._requests.append(Deferred.fromCoroutine(send()).addErrback(site.failed)))
        loop.clock = site.clock
        loop.start(interval)
        self._loops.append(loop)

    def add_patient(self, machine: OrdinaryMachine, request: str) -> None:
        """Start a client whose requests must all succeed."""
        self.add(machine, request, PATIENT_INTERVAL, PATIENT_SECONDS, "patient_clients_succeed")

    def stop(self) -> None:
        """Send no more requests, and wait for the last responses."""
        for loop in self._loops:
            loop.stop()
        self._site.memory.result(DeferredList(self._requests))


def _check_no_overload(site: OrdinarySite, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> None:
    """Require that neither the metrics of the last seconds nor the doctor report an overload."""
    metrics = site.send(dc, machine, "GET", "/v1/agent/metrics")
    for counter in () if isinstance(metrics, str) else metrics.json()["Counters"]:
        is_counted = counter["Name"].endswith("requests.overload") and counter["Count"]
        site.require("idle_agents_are_not_overloaded", not is_counted, f"{machine} counts {counter}")
    diagnosis = site.send(dc, machine, "GET", "/v1/txconsul/diagnosis")
    for finding in () if isinstance(diagnosis, str) else diagnosis.json()["Findings"] or ():
        text = f"the doctor of {machine} finds: {finding['Cause']} {finding['Action']}"
        site.require("idle_agents_are_not_overloaded", finding["Problem"] != "rate-limited", text)


# ---- evenly slow ----


@contextmanager
def _leaders_stay(site: OrdinarySite, dc: OrdinaryDatacenter) -> Iterator[None]:
    """Require that no datacenter of a cluster has an election during the block."""

    def terms() -> dict[str, str]:
        responses = {str(each): site.insist(each, "GET", "/v1/agent/self") for each in dc.cluster.datacenters}
        return {name: response.json()["Stats"]["raft"]["term"] for name, response in responses.items()}

    before = terms()
    yield
    after = terms()
    site.require("leader_stays", before == after, f"the terms were {before}, and are {after}")


@contextmanager
def _nothing_freezes(site: OrdinarySite) -> Iterator[None]:
    """Require that no agent leaves a server as frozen during the block, or says that its disk hangs."""
    before = len(site.warnings)
    yield
    lines = [line for line in site.warnings[before:] if "stopped applying" in line or "disk hangs" in line]
    site.require("slow_is_not_frozen", not lines, f"the log has {lines[:1]}")


def _while_slow(operator: OrdinaryOperator, dc: OrdinaryDatacenter, slow_down: Callable[[], object]) -> None:
    """Let patient clients use each agent of a datacenter while things are slow. There may also be impatient ones."""
    site, rng, clients = operator.site, operator.rng, _Clients(operator.site, dc)
    with _leaders_stay(site, dc), _nothing_freezes(site):
        for machine in dc.machines:
            for other in dc.cluster.datacenters:
                clients.add_patient(machine, f"PUT /v1/kv/patient?dc={other.name}")
                clients.add_patient(machine, f"GET {OWNER_KEY}?dc={other.name}{rng.choice(('', '&consistent'))}")
        site.advance(rng.uniform(1.0, 5.0))
        slow_down()
        machine = rng.choice(dc.machines)
        if rng.random() < 0.5:
            request = f"{rng.choice(('GET', 'PUT'))} /v1/kv/patient?dc={rng.choice(dc.cluster.datacenters).name}"
            clients.add(machine, request, IMPATIENT_INTERVAL, rng.choice(IMPATIENT_SECONDS))
        site.advance(SLOW_SECONDS)
        _check_no_overload(site, dc, machine)
        site.disks.sync_seconds, site.wire.conditions = operator.setup.sync_seconds, Conditions()
        site.wire.queues.clear()
        clients.stop()


def slow_disks(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Throttle the disks of all machines."""
    seconds = operator.rng.choice(SYNC_SECONDS)

    def slow_down() -> None:
        operator.trace(f"a sync takes about {seconds} s")
        operator.site.disks.sync_seconds = seconds

    _while_slow(operator, dc, slow_down)


def stay_idle(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Write nothing for a while. No state changes, and yet none is older than the last heartbeat."""
    site = operator.site
    with _nothing_freezes(site):
        for _ in range(4):
            site.advance(SLOW_SECONDS / 8)
            for machine in dc.machines:
                response = site.send(dc, machine, "GET", f"{OWNER_KEY}?stale")
                age = 0 if isinstance(response, str) else int(response.headers["x-consul-lastcontact"])
                site.require("slow_is_not_frozen", age < IDLE_AGE_MS, f"the state at {machine} is {age} ms old")


def hand_over_on_slow_disks(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Transfer the leadership while writes wait for a slow disk. A write that is passed on is applied only once."""
    site, writes = operator.site, []

    async def create(machine: OrdinaryMachine) -> None:
        target = f"/v1/kv/once/{machine.name}/{site.clock.now}?cas=0"
        result = await site.request(dc, machine, "PUT", target, seconds=PATIENT_SECONDS)
        if not isinstance(result, str):  # the outcome of a write in the former leader's log is open
            site.require("writes_apply_once", result.json(), f"PUT {target} has found its own key")

    site.disks.sync_seconds = operator.rng.choice(SYNC_SECONDS)
    for number in range(10):
        writes += [Deferred.fromCoroutine(create(machine)).addErrback(site.failed) for machine in dc.machines]
        if number == 2:
            Deferred.fromCoroutine(site.request(dc, dc.servers[0], "POST", "/v1/operator/raft/transfer-leader"))
        site.advance(site.disks.sync_seconds / 2)
    site.disks.sync_seconds = operator.setup.sync_seconds
    site.memory.result(DeferredList(writes))


def slow_links(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Delay the packets between all machines."""
    seconds = operator.rng.choice(LAN_ROUND_TRIPS)

    def slow_down() -> None:
        operator.trace(f"a round trip takes up to {seconds} s")
        operator.site.wire.conditions = Conditions(delay=seconds / 4)  # a packet takes up to twice the delay

    _while_slow(operator, dc, slow_down)


def slow_client_link(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Delay the packets between the servers and the client agents."""
    _slow_link_between(operator, dc, dc.servers, dc.clients, operator.rng.choice(CLIENT_ROUND_TRIPS))


def slow_wan(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Delay the packets between the two datacenters."""
    near, far = dc.cluster.datacenters
    _slow_link_between(operator, dc, near.machines, far.machines, operator.rng.choice(WAN_ROUND_TRIPS))


def _slow_link_between(
    operator: OrdinaryOperator,
    dc: OrdinaryDatacenter,
    near: list[OrdinaryMachine],
    far: list[OrdinaryMachine],
    round_trip: float,
) -> None:
    rate = operator.rng.choice(RATES)

    def slow_down() -> None:
        operator.trace(f"the link has {rate} Mbit/s, and a round trip of {round_trip} s")
        operator.site.wire.limit([one.name for one in near], [one.name for one in far], rate, round_trip)

    _while_slow(operator, dc, slow_down)


# ---- clients that give up ----


def give_up_during_restart(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Stop or suspend the servers. One application keeps giving up its requests, and another reads from the cache."""
    site, rng, client, clients = operator.site, operator.rng, dc.clients[0], _Clients(operator.site, dc)
    site.wait(lambda: result if isinstance(result := site.send(dc, client, "GET", _CACHED), str) else "")
    clients.add(client, f"GET {_CACHED}", 2 * IMPATIENT_INTERVAL, 0.5, "idle_agents_are_not_overloaded")
    request = rng.choice(("GET /v1/catalog/service/other?cached", f"GET {OWNER_KEY}", "PUT /v1/kv/impatient"))
    if is_suspended := rng.random() < 0.5:
        operator.trace("the servers are suspended")
        for server in dc.servers:
            server.pause(SLOW_SECONDS / 2)
    else:
        operator.stop(dc, dc.servers)
    clients.add(client, request, IMPATIENT_INTERVAL, rng.choice(IMPATIENT_SECONDS))
    site.advance(SLOW_SECONDS / 2 - 1)
    _check_no_overload(site, dc, client)
    if not is_suspended:
        operator.start_all(dc.servers)
    site.advance(2.0)
    clients.stop()


def restart_application(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let an application with many watches close its connections, and open new ones a second later."""
    site, machine = operator.site, operator.rng.choice(dc.machines)
    target = f"{OWNER_KEY}?index={site.insist(dc, 'GET', OWNER_KEY).headers['x-consul-index']}"

    async def watch() -> None:
        result = await site.request(dc, machine, "GET", target, seconds=2.0)
        text = f"a watch at {machine} has ended: {result}"
        site.require("idle_agents_are_not_overloaded", result == "TimeoutError", text)

    for _ in range(2):
        for _ in range(WATCHES):
            Deferred.fromCoroutine(watch()).addErrback(site.failed)
        site.advance(3.0)
