"""
The load of thousands of client agents on three servers, with TLS and ACLs.

    python -m benchmarks.scale [--program consul] [--agents 5000] [--seconds 20]

The agents are stand-ins (stand_ins.py). Each registers four instances with a check, and watches ten services of ten
instances. Then they update coordinates and run anti-entropy as often as real agents do in a pool of this size, and ten
checks change each second. If a step takes over three minutes, the run ends there.
"""

import argparse
import asyncio
import itertools
import math
import random
import signal
import sys
import time
import uuid
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from benchmarks.agents import raise_file_limit
from benchmarks.load import cpu_seconds_since
from benchmarks.report import ABOVE_LIMIT, print_header, print_row
from benchmarks.secured import Datacenter, SecuredAgent, empty_datacenter, wait_for
from benchmarks.stand_ins import StandIn, tls_context
from txconsul.net.link_limits import IDLE_PING_SECONDS

INSTANCES_PER_AGENT, INSTANCES_PER_SERVICE, WATCHES_PER_AGENT = 4, 10, 10
CHANGES_PER_SECOND = 10
#: The agents that start at the same time.
STARTING = 100
STEP_SECONDS_MAX = 180
RULES = 'node_prefix "" { policy = "read" }\nservice_prefix "" { policy = "write" }'


def anti_entropy_seconds(agents: int) -> float:
    """The mean time between two full synchronizations of an agent: a minute, and jitter that grows with the pool."""
    return 60 + 30 * (1 + max(0, math.ceil(math.log2(agents / 128))))


def coordinate_seconds(agents: int) -> float:
    """The mean time between two coordinate updates of an agent: 64 each second in all, and jitter."""
    return max(15, agents / 64) * 1.5


def start_servers(datacenter: Datacenter) -> None:
    """Start three servers, and wait until all are in the catalog."""
    settings = {"log_level": "warn", "performance": {"raft_multiplier": 1}}
    for _ in range(3):
        datacenter.add_agent(3, server=True, agent_token=datacenter.management, **settings)
    with closing(datacenter.connect(datacenter.servers[0])) as api:
        wait_for(lambda: len(api.get("catalog/nodes")) == 3, "all servers")


def create_tokens(datacenter: Datacenter, count: int) -> list[str]:
    """Create a token for each agent, with the identity of its node."""
    with closing(datacenter.connect(datacenter.servers[0])) as api:
        policy = api.put("acl/policy", {"Name": "agents", "Rules": RULES})["ID"]
    secrets = [str(uuid.uuid4()) for _ in range(count)]

    def create(numbers: Iterable[int]) -> None:
        with closing(datacenter.connect(datacenter.servers[0])) as api:
            for number in numbers:
                identities = [{"NodeName": f"host{number}", "Datacenter": "dc1"}]
                token = {"SecretID": secrets[number], "Policies": [{"ID": policy}], "NodeIdentities": identities}
                api.put("acl/token", token)

    with ThreadPoolExecutor(16) as threads:
        list(threads.map(create, (range(first, count, 16) for first in range(16))))
    return secrets


def find_leader(datacenter: Datacenter, servers: Sequence[SecuredAgent]) -> tuple[SecuredAgent, int]:
    """The leader, and its term."""

    def ask() -> tuple[SecuredAgent, int] | None:
        for server in servers:
            with closing(datacenter.connect(server)) as api:
                raft = api.get("agent/self")["Stats"]["raft"]
            if raft["state"] == "Leader":
                return server, int(raft["term"])
        return None

    leader = wait_for(ask, "a leader")
    assert leader is not None
    return leader


class Agents:
    """
    The stand-ins, and what they do.

    @ivar delays: the seconds from each change of a check to each watcher.
    """

    def __init__(self, datacenter: Datacenter, count: int) -> None:
        datacenter.run_command("tls", "cert", "create", "-client")
        tls = tls_context(datacenter.directory / "dc1-client-consul-0")
        servers = [server.host for server in datacenter.servers]
        self._services = [f"svc{number}" for number in range(count * INSTANCES_PER_AGENT // INSTANCES_PER_SERVICE)]
        self.all: list[StandIn] = []
        for number, token in enumerate(create_tokens(datacenter, count)):
            host, watched = (
                f"127.24.{number // 250}.{number % 250 + 1}",
                random.sample(self._services, WATCHES_PER_AGENT),
            )
            self.all.append(StandIn(host, token, servers, watched, tls, self._on_change))
        self.delays: list[float] = []
        self._changed_at: dict[str, float] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def errors(self) -> Counter[str]:
        """The calls and subscriptions that have failed, by their errors."""
        return Counter(error for agent in self.all for error in agent.errors)

    async def for_each(self, action: Callable[[int], Awaitable[object]], at_a_time: int) -> None:
        """Run an action with the number of each agent."""
        numbers = iter(range(len(self.all)))

        async def work() -> None:
            for number in numbers:
                await action(number)

        await asyncio.gather(*(work() for _ in range(at_a_time)))

    async def register(self, number: int) -> None:
        """Connect, and register the agent's instances."""
        await self._read_own_node(number)
        for slot in range(INSTANCES_PER_AGENT):
            await self._register_instance(number, slot, "passing")

    async def watch(self, number: int) -> None:
        """Start the agent's subscriptions, and wait for their instances."""
        self._start(self.all[number].watch())
        await self.all[number].is_watching.wait()

    def disconnect(self) -> None:
        """End all work, and close all connections."""
        for task in self._tasks:
            task.cancel()
        for agent in self.all:
            agent.disconnect()

    def instance(self, number: int, slot: int, status: str) -> tuple[dict[str, object], dict[str, object]]:
        """Return the service and the check of one of an agent's instances."""
        node, name = f"host{number}", self._service_of(number, slot)
        service = {"ID": name, "Service": name, "Port": 8080, "Tags": ["v1", "prod"], "Meta": {"version": "1.2.3"}}
        check = {"Node": node, "CheckID": f"service:{name}", "Name": "alive", "ServiceID": name, "Status": status}
        return service, {**check, "Output": f"HTTP GET at {time.time()}"}

    async def ping_all(self) -> None:
        """Let each agent ping once, spread over the interval of idle agents."""
        started = time.monotonic()
        for number, agent in enumerate(self.all):
            await asyncio.sleep(started + IDLE_PING_SECONDS * number / len(self.all) - time.monotonic())
            self._start(agent.ping())

    def start_periodic_work(self) -> None:
        """Start anti-entropy, coordinate updates and changes of checks."""
        count = len(self.all)
        self._start(self._repeat(self._read_own_node, count / anti_entropy_seconds(count)))
        self._start(self._repeat(self._update_coordinate, count / coordinate_seconds(count)))
        self._start(self._repeat(self._change_check, CHANGES_PER_SECOND))

    def _start(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _repeat(self, action: Callable[[int], Coroutine[None, None, None]], per_second: float) -> None:
        started = time.monotonic()
        for count in itertools.count():
            await asyncio.sleep(started + count / per_second - time.monotonic())
            self._start(action(random.randrange(len(self.all))))

    def _service_of(self, number: int, slot: int) -> str:
        return self._services[(number * INSTANCES_PER_AGENT + slot) % len(self._services)]

    async def _read_own_node(self, number: int) -> None:
        for method in "Catalog.NodeServiceList", "Health.NodeChecks":
            await self.all[number].call(method, Node=f"host{number}", AllowStale=True, MaxStaleDuration=2 * 10**9)

    async def _register_instance(self, number: int, slot: int, status: str) -> None:
        agent, (service, check) = self.all[number], self.instance(number, slot, status)
        await agent.call("Catalog.Register", Node=f"host{number}", Address=agent.host, Service=service, Check=check)

    async def _update_coordinate(self, number: int) -> None:
        vector = [random.random() / 1000 for _ in range(8)]
        coordinate = {"Vec": vector, "Error": 0.3, "Adjustment": 0.0, "Height": 1e-5}
        await self.all[number].call("Coordinate.Update", Node=f"host{number}", Coord=coordinate)

    async def _change_check(self, number: int) -> None:
        slot = random.randrange(INSTANCES_PER_AGENT)
        self._changed_at[self._service_of(number, slot)] = time.monotonic()
        await self._register_instance(number, slot, random.choice(("passing", "warning")))

    def _on_change(self, service: str) -> None:
        if service in self._changed_at:
            self.delays.append(time.monotonic() - self._changed_at[service])


async def measure_step(name: str, step: Awaitable[None], servers: Sequence[SecuredAgent]) -> None:
    """Print the time of a step, and the CPU time of the servers for it."""
    started, before = time.monotonic(), [server.cpu_seconds() for server in servers]
    try:
        await asyncio.wait_for(step, STEP_SECONDS_MAX)
    except TimeoutError:
        print_row(f"{name}, s", f"over {STEP_SECONDS_MAX}")
        raise SystemExit(ABOVE_LIMIT) from None
    print_row(f"{name}, s", f"{time.monotonic() - started:.1f}")
    print_row(f"{name}: CPU s of the servers", f"{sum(cpu_seconds_since(servers, before)):.1f}")


async def measure(datacenter: Datacenter, agents: Agents, seconds: int) -> None:
    """Run all steps, and print the figures."""
    servers = datacenter.servers
    _, first_term = find_leader(datacenter, servers)
    print_header(f"{len(agents.all):,} agents", "measured")
    await measure_step("all connect and register", agents.for_each(agents.register, STARTING), servers)
    await measure_step("all subscribe", agents.for_each(agents.watch, STARTING), servers)
    await measure_step("nothing happens", asyncio.sleep(IDLE_PING_SECONDS), servers)
    await measure_step("all ping once", agents.ping_all(), servers)

    leader, _ = find_leader(datacenter, servers)
    followers = [server for server in servers if server is not leader]
    before = [server.cpu_seconds() for server in (leader, *followers)]
    agents.start_periodic_work()
    await asyncio.sleep(seconds)
    used = cpu_seconds_since((leader, *followers), before)
    print_row("steady load: the leader, % of a core", f"{used[0] / seconds * 100:.1f}")
    print_row("steady load: a follower, % of a core", f"{max(used[1:]) / seconds * 100:.1f}")
    delays = sorted(agents.delays)
    print_row("from a change to its watchers: p99, ms", f"{delays[len(delays) * 99 // 100] * 1000:,.0f}")
    print_row("resident memory of the largest server, MB", f"{max(server.resident_mb() for server in servers):,.0f}")
    print_row("failed calls and subscriptions", agents.errors().total())
    print_row("elections", find_leader(datacenter, servers)[1] - first_term)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="", help="measure this program, such as Consul")
    parser.add_argument("--agents", type=int, default=5000, help="at least 25")
    parser.add_argument("--seconds", type=int, default=20, help="of the steady load")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    with empty_datacenter(options.program) as datacenter:
        start_servers(datacenter)
        agents = Agents(datacenter, options.agents)
        try:
            asyncio.run(measure(datacenter, agents, options.seconds))
        finally:
            for error, count in agents.errors().most_common(10):
                print(f"{count} times: {error}", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main())
