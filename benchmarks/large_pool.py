"""
What a large LAN pool costs three servers and a client agent, with encrypted gossip, and without TLS and ACLs.

    python -m benchmarks.large_pool [--program PATH] [--members 5000] [--only joins,client,idle,failure,restarts]
                                    [--join one|all] [--rates 1,2,...] [--seconds 8]

The other members are stand-ins (large_pool_members.py). A release of txconsul must be in a virtual environment.
Idle figures leave out the members' RPC calls, and the rare periodic push/pulls.

The step "restarts" bisects the rates. Queues can hide an overload for a while. So a rate is sustained only if no join
fails, and the servers need at most a tenth of --seconds longer to catch up than after a single restart. It can thus be
about a tenth too high. The catalog need not keep up.
"""

import argparse
import asyncio
import json
import socket
import sys
import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks.agents import ROOT, Agent, Server, address, raise_file_limit
from benchmarks.large_pool_members import KEY, StandIns, drain_broadcasts, exchange
from benchmarks.report import print_header, print_row
from benchmarks.timed_agent import TimedAgent

STEPS = ("joins", "client", "idle", "failure", "restarts")
ENCRYPT = f"-encrypt={b64encode(KEY).decode()}"
#: The timeout of every wait. Consul may drop members' events, and makes up for them once a minute.
WAIT_SECONDS = 150
#: An agent is calm while it uses less than this share of a core.
CALM_SHARE = 0.06
#: How long a restarting member is away.
AWAY_SECONDS = 1.0


class TimedServer(Agent, TimedAgent):
    """A server that measures its turns. It runs in the Python of its program, and so with that version of txconsul."""

    def start(self) -> None:
        self._result = Path(self.directory, "longest")
        program, flags = self._command[0], self._command[self._command.index("agent") + 1 :]
        python = str(Path(program).resolve().with_name("python")) if self.program else sys.executable
        code = f"import sys; sys.path += [{str(ROOT)!r}]; from benchmarks.timed_agent import main; main(*sys.argv[1:])"
        self._command = [python, "-c", code, str(self._result), *flags]
        super().start()


def read(agent: Agent, path: str) -> Any:
    """Read a JSON document from the HTTP API."""
    return json.loads(agent.get(f"/v1/{path}"))


def read_statistic(agent: Agent, name: str) -> int:
    """Read one of an agent's numbers about its LAN pool."""
    return int(read(agent, "agent/self")["Stats"]["serf_lan"][name])


async def wait_until(condition: Callable[[], bool], pause: float) -> None:
    """Call a function in a thread until it returns true."""
    async with asyncio.timeout(WAIT_SECONDS):
        while True:
            with suppress(OSError):
                if await asyncio.to_thread(condition):
                    return
            await asyncio.sleep(pause)


async def measure_share(agent: Agent, seconds: float) -> float:
    """Return the share of a core that an agent uses in the next seconds."""
    before, start = agent.cpu_seconds(), time.monotonic()
    await asyncio.sleep(seconds)
    return (agent.cpu_seconds() - before) / (time.monotonic() - start)


async def wait_until_calm(agent: Agent, seconds: float) -> None:
    """Wait until an agent has been calm for some seconds."""
    async with asyncio.timeout(WAIT_SECONDS):
        while await measure_share(agent, seconds) > CALM_SHARE:
            pass


class Pool:
    """The agents and the stand-ins. The constructor starts the servers."""

    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.options, self.stack = options, stack
        self.leader = Server(ENCRYPT, program=options.program)
        stack.callback(self.leader.stop)
        tags = read(self.leader, "agent/self")["Member"]["Tags"]
        self.is_consul = "txconsul" not in tags["build"]
        self.servers: list[Agent] = [self.leader]
        for number, kind in ((2, Agent), (3, Agent if self.is_consul else TimedServer)):
            joins = [f"-retry-join={server.host}" for server in self.servers]
            self.servers.append(kind(address(number), ENCRYPT, "-server", *joins, program=options.program))
            stack.callback(self.servers[-1].stop)
        common = {name: tags[name] for name in ("build", "dc", "segment", "vsn", "vsn_max", "vsn_min")}
        self.members = StandIns(options.members, {**common, "role": "node"})
        self.failing = self.members.names[: options.members // 10]
        self.restarting = cycle(self.members.names[len(self.failing) :])

    async def fill(self) -> None:
        """Let all members arrive, and wait until they are in the catalog and the servers are calm."""
        await wait_until(lambda: all(read_statistic(server, "members") == 3 for server in self.servers), 0.2)
        if self.is_consul:
            self.register_members()
        await self.catch_up()
        self.members.hosts += [server.host for server in self.servers]
        await asyncio.gather(*map(self.settle, self.servers))
        await self.wait_for_status(self.members.names, "passing", 2)

    def register_members(self) -> None:
        """Fill Consul's catalog. It scans all nodes for each new ID, so only the members that will fail get theirs."""
        operations: list[object] = []
        for number, (name, member) in enumerate(self.members.nodes.items()):
            id = self.members.ids[name] if number < len(self.failing) else ""
            node = {"ID": id, "Node": name, "Address": socket.inet_ntoa(member.addr)}
            check = {"Node": name, "CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}
            operations += [{"Node": {"Verb": "set", "Node": node}}, {"Check": {"Verb": "set", "Check": check}}]
        for start in range(0, len(operations), 128):
            self.leader.put("/v1/txn", operations[start : start + 128])

    async def settle(self, agent: Agent) -> None:
        """Empty an agent's queue of broadcasts, and wait until it is calm."""
        await asyncio.to_thread(drain_broadcasts, agent.host, self.options.members)
        await wait_until_calm(agent, 0.5)

    async def wait_for_status(self, names: list[str], status: str, pause: float) -> None:
        """Wait until all these nodes have a check with this status."""
        path = f"health/state/{status}"
        await wait_until(lambda: {check["Node"] for check in read(self.leader, path)}.issuperset(names), pause)

    async def catch_up(self) -> None:
        """Send each server the whole state with a later event time, which shows when the server has merged it."""
        self.members.event_time += 100
        state = self.members.encode_state(self.members.names)

        async def send(server: Agent) -> None:
            while not await exchange(server.host, state):
                await asyncio.sleep(1)
            await wait_until(lambda: read_statistic(server, "event_time") >= self.members.event_time, 0.1)

        await asyncio.wait_for(asyncio.gather(*map(send, self.servers)), WAIT_SECONDS)

    async def measure_joins(self) -> None:
        """Print a follower's median CPU time for five joins of each kind, and its longest turn in all five."""
        server, names = self.servers[-1], self.members.names
        for title, state in (
            ("first join", self.members.encode_state(names[-1:])),
            ("further join", self.members.encode_state(names)),
            ("further join with LZW", await asyncio.to_thread(self.members.encode_state, names, compress=True)),
        ):
            if isinstance(server, TimedServer):
                await asyncio.to_thread(server.read_longest_turn)
            costs = []
            for _ in range(5):
                before = server.cpu_seconds()
                if not await exchange(server.host, state):
                    raise RuntimeError(f"a {title} has failed")
                await wait_until_calm(server, 0.15)
                costs.append(server.cpu_seconds() - before)
            print_row(f"{title}: CPU ms", f"{median(costs) * 1000:.1f}")
            if isinstance(server, TimedServer):
                longest, _ = await asyncio.to_thread(server.read_longest_turn)
                print_row(f"{title}: longest turn, ms", f"{longest * 1000:.1f}")

    async def start_client(self) -> Agent:
        """Start a client agent with the addresses of all servers, and print its CPU time until it is calm."""
        joins = [f"-retry-join={server.host}" for server in self.servers]
        client = Agent(address(4), ENCRYPT, *joins, program=self.options.program)
        self.stack.callback(client.stop)
        await wait_until(lambda: read_statistic(client, "members") > self.options.members, 1)
        await asyncio.to_thread(client.wait_until_writable)
        self.members.hosts.append(client.host)
        await wait_until_calm(client, 2)
        print_row("client agent's start and join until calm: CPU s", f"{client.cpu_seconds():.2f}")
        return client

    async def measure_idle(self, title: str, agent: Agent) -> None:
        """Print an agent's memory, and the median of its CPU use in three periods."""
        share = median([await measure_share(agent, self.options.seconds / 3) for _ in range(3)])
        print_row(f"idle {title}: % of a core", f"{share * 100:.2f}")
        print_row(f"idle {title}: MiB", f"{agent.resident_mb():.0f}")

    async def measure_failure(self) -> None:
        """Let a tenth of the members fail, and print the time until the catalog shows it."""
        start, failures = time.monotonic(), asyncio.gather(*map(self.members.fail, self.failing))
        await self.wait_for_status(self.failing, "critical", 0.25)
        print_row("a failed tenth is critical after s", f"{time.monotonic() - start:.1f}")
        await failures

    async def restart_members(self, count: int, rate: float) -> tuple[int, float]:
        """
        Restart members at a steady rate, until a join fails.

        @return: the number of failed joins, and the seconds from the last return until the servers have caught up.
        """
        whole = await asyncio.to_thread(self.members.encode_state, self.members.names, compress=self.is_consul)
        results: list[bool] = []

        async def restart(number: int, name: str) -> None:
            await self.members.restart(name, AWAY_SECONDS)
            servers = self.servers if self.options.join == "all" else [self.servers[number % 3]]
            for server, state in zip(servers, (self.members.encode_state([name]), whole, whole), strict=False):
                if all(results):
                    results.append(await exchange(server.host, state))

        async with asyncio.TaskGroup() as group:
            due = start = time.monotonic()
            for number in range(count):
                if not all(results):
                    break
                due = start + number / rate
                await asyncio.sleep(due - time.monotonic())
                group.create_task(restart(number, next(self.restarting)))
        await self.catch_up()
        return results.count(False), time.monotonic() - due - AWAY_SECONDS

    async def search_rate(self) -> None:
        """Print the highest of the given rates of restarts that the servers sustain."""
        rates, seconds = sorted(map(float, self.options.rates.split(","))), self.options.seconds
        _, usual = await self.restart_members(1, 1)
        highest = "-"
        while rates:
            middle = (len(rates) - 1) // 2
            rate = rates[middle]
            failed, lag = await self.restart_members(round(rate * seconds) + 1, rate)
            print_row(f"{rate:g} restarts a second", f"{failed} failed joins, {max(0, lag - usual):.2f} s behind")
            if failed or lag - usual > seconds / 10:
                rates = rates[:middle]
            else:
                highest, rates = f"{rate:g}", rates[middle + 1 :]
        print_row(f"highest sustained rate, joining {self.options.join} of the servers", highest)


async def measure(pool: Pool, steps: list[str]) -> None:
    """Fill the pool, and run the steps."""
    gossip = asyncio.create_task(pool.members.run())
    await pool.fill()
    print_header(f"{pool.options.members:,} members", "result")
    if "joins" in steps:
        await pool.measure_joins()
    if "client" in steps or "idle" in steps:
        client = await pool.start_client()
        if "idle" in steps:
            await pool.settle(client)
            await asyncio.gather(pool.measure_idle("leader", pool.leader), pool.measure_idle("client agent", client))
        pool.members.hosts.remove(client.host)
        client.kill()
    if "failure" in steps:
        await pool.measure_failure()
    if "restarts" in steps:
        await pool.search_rate()
    gossip.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="", help="Consul or a release of txconsul; default: this checkout")
    parser.add_argument("--members", type=int, default=5000)
    parser.add_argument("--only", default=",".join(STEPS[:-1]), help="default: %(default)s")
    parser.add_argument(
        "--join",
        choices=("one", "all"),
        default="one",
        help="a returning member sends its lone state to one server; with all, also the whole state to the other two",
    )
    parser.add_argument("--rates", default="1,2,3,4,6,8,10,13,16,20,25,32,40,50,64", help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=8, help="of the idle step, and of each rate")
    options = parser.parse_args()
    steps = options.only.split(",")
    if unknown := [step for step in steps if step not in STEPS]:
        parser.error(f"no such step: {', '.join(unknown)}")
    if not 100 <= options.members <= 50_000:
        parser.error("--members must be from 100 to 50000")
    raise_file_limit()
    with ExitStack() as stack:
        asyncio.run(measure(Pool(options, stack), steps))


if __name__ == "__main__":
    main()
