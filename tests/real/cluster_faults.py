"""
Kill, pause and restart the agents of a datacenter under load, and judge what its clients saw::

    python -m tests.real.cluster_faults --seconds 300 --seed 7

Three servers and two clients run as processes on loopback addresses. Nothing that was acknowledged may be lost, and
everything that was written or read, C{consistent} or by default, must be linearizable. The seed chooses the faults and
what the clients do; when what happens is up to the machine.
"""

import argparse
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from inspect import isawaitable
from pathlib import Path
from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import LoopingCall, deferLater, react
from twisted.python.failure import Failure

from simulation.agents_clients import Lost, NoEffect, Workload
from simulation.agents_workloads import WORKLOADS
from tests.real.cluster import HTTP_PORT, Cluster, ClusterAgent
from tests.real.faults import Faults
from txconsul.net.direct import DirectNetwork
from txconsul.net.http_client.client import request
from txconsul.net.http_client.http1 import Response
from txconsul.system.process.own_process import monotonic
from txconsul.testing.linearizability import History, check

#: Of each kind.
CLIENTS = 4
#: After this time, clients use new keys: the check of long histories takes too long.
KEYS_SECONDS = 10.0
#: So many answers for each client, and something else may go wrong.
ANSWERS = 10
#: How often progress is printed, and how often the state is checked.
TELL_SECONDS = 10.0
LOOK_SECONDS = 0.1
#: The maximum time for the recovery.
HEALING_SECONDS = 120.0
#: What no agent's log may hold, whatever is done to it.
WRONG = "Traceback"


class Wrong(Exception):
    """Something that must never be."""


class Asked:
    """One agent of the cluster, with the interface of clients."""

    def __init__(self, agent: ClusterAgent, network: Any) -> None:
        self.name = agent.name
        self.is_server = agent.is_server
        self._place = f"tcp:{agent.host}:{HTTP_PORT}"
        self._network = network

    def request(self, method: str, target: str, body: Any = b"") -> Deferred[Response]:
        """Send a request. See L{ask}."""
        return request(self._network, self._place, method, target, body)

    async def serves(self) -> bool:
        """Whether it answers a consistent read."""
        try:
            return (await self.request("GET", "/v1/kv/none?consistent")).status == 404
        except Exception:  # after any exception, the agent does not work
            return False


class DurableWrites(Workload):
    """
    Writes keys that no other client writes.

    @ivar acknowledged: the keys whose writes were acknowledged.
    """

    name = "keeping"

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.acknowledged: set[str] = set()

    async def step(self) -> None:
        """See L{Workload}."""
        value = self._world.next_value()
        response = await self.request("PUT", f"/v1/kv/kept/{value}", value)
        if response.status == 200 and response.json() is True:
            self.acknowledged.add(value)

    async def final_check(self, key: str) -> None:
        """Remove the existing keys. The remaining ones were lost."""
        response = await self.request("GET", "/v1/kv/kept/?recurse&consistent")
        self.acknowledged -= {entry["Key"].removeprefix("kept/") for entry in response.json()}


class World:
    """
    The cluster, its clients, and what they saw.
    """

    def __init__(self, reactor: Any, seed: int, directory: Path) -> None:
        self.clock = reactor
        self.cluster = Cluster(directory, clients=2, performance={"raft_multiplier": 1})
        self._values = 0
        self._broken: Failure | None = None
        self._began = reactor.seconds()
        self._transcript = (directory / "transcript").open("w", buffering=1)
        network = DirectNetwork(reactor)
        self._asked = [Asked(agent, network) for agent in self.cluster.agents]
        self._histories = {kind: History() for kind in WORKLOADS}
        self._clients = [
            kind(self, number, Random(f"{kind.name} {number} {seed}"), self._histories.get(kind, History()))
            for kind in (*WORKLOADS, DurableWrites)
            for number in range(CLIENTS)
        ]
        self._keys: list[tuple[Workload, str]] = []
        self._faults = Faults(self, Random(f"faults {seed}"))

    # ---- requests of clients and faults ----

    def trace(self, line: str) -> None:
        """Into the transcript."""
        self._transcript.write(f"{self.seconds:8.3f} {line}\n")

    def failed(self, reason: Failure) -> None:
        """A client came upon something that must not be."""
        self._broken = self._broken or reason

    def next_value(self) -> str:
        """Return a new value."""
        self._values += 1
        return f"v{self._values}"

    def any_agent(self, rng: Random) -> Asked:
        """Choose an agent, running or not."""
        return rng.choice(self._asked)

    # ---- the run ----

    @property
    def seconds(self) -> float:
        """Since it began."""
        return float(self.clock.seconds() - self._began)

    async def run(self, seconds: float, pause: float) -> None:
        """
        Trouble for some time, then peace.

        @param pause: seconds between two requests of one client, on average.
        @raise Exception: something was wrong.
        """
        await self._serve()
        loops = [(LoopingCall(self._new_keys), KEYS_SECONDS), (LoopingCall(self._progress), TELL_SECONDS)]
        for loop, interval in loops:
            loop.clock = self.clock
            loop.start(interval).addErrback(self.failed)
        for client in self._clients:
            client.start(pause)
        await self._faults.run(self.clock.seconds() + seconds)
        await self._heal()
        for loop, _ in loops:
            loop.stop()
        await self._judge()

    def look(self) -> None:
        """@raise Exception: something is wrong."""
        if self._broken is not None:
            self._broken.raiseException()
        for agent in self.cluster.agents:
            ended = None if agent.process is None else agent.process.popen.poll()
            if ended not in (None, 0, -signal.SIGKILL):
                raise Wrong(f"{agent.name} ended by itself, with status {ended}")

    async def until(self, what: str, condition: Callable[[], Any]) -> None:
        """
        Wait for a condition.

        @param condition: returns whether it is true, or a coroutine for that.
        @raise Wrong: it does not become true in time.
        """
        deadline = self.clock.seconds() + HEALING_SECONDS
        while True:
            self.look()
            so = condition()
            if await so if isawaitable(so) else so:
                return
            if self.clock.seconds() > deadline:
                raise Wrong(f"{HEALING_SECONDS:g} s later it is still not so that {what}")
            await deferLater(self.clock, LOOK_SECONDS)

    async def at_work(self) -> None:
        """Return when every client was answered some more."""
        wanted = {client: client.successes + ANSWERS for client in self._clients}
        await self.until("clients are answered", lambda: all(one.successes >= count for one, count in wanted.items()))

    async def _serve(self) -> None:
        """Start the agents that do not run, and wait for all."""
        self.cluster.start()
        for asked in self._asked:
            await self.until(f"{asked.name} serves", asked.serves)

    async def _heal(self) -> None:
        """End all faults, and wait until the cluster works."""
        self.trace("*> peace")
        await self._serve()
        await self.at_work()
        for client in self._clients:
            client.stop()
        await self.until("all requests are over", lambda: all(client.ended for client in self._clients))

    def _new_keys(self) -> None:
        """All clients go on with new keys."""
        for client in self._clients:
            client.keys = tuple(f"{name}-{int(self.seconds)}" for name in type(client).keys)
        self._keys += [(client, key) for client in self._clients[::CLIENTS] for key in client.keys]

    def _progress(self) -> None:
        answered = sum(client.successes for client in self._clients)
        leader = self.cluster.leader()
        print(
            f"{self.seconds:4.0f} s: {answered} requests answered, {self._faults.counts.total()} faults, "
            f"{'no leader' if leader is None else leader.name + ' leads'}",
            flush=True,
        )

    async def _can_check(self, client: Workload, key: str) -> bool:
        try:
            await client.final_check(key)
        except NoEffect, Lost:
            return False
        return True

    async def _judge(self) -> None:
        """Check that no acknowledged write is lost, and that the histories are linearizable."""
        for client, key in self._keys:
            await self.until(f"{key} can be read", lambda client=client, key=key: self._can_check(client, key))
        keeping = [client for client in self._clients if isinstance(client, DurableWrites)]
        kept = sum(len(client.acknowledged) for client in keeping)
        for client in keeping:
            await self.until("all keys can be read", lambda client=client: self._can_check(client, ""))
        lost = sorted(value for client in keeping for value in client.acknowledged)
        print(f"{kept} writes of keys of their own were acknowledged, {len(lost)} of them are lost")
        if lost:
            raise Wrong(f"lost: {', '.join(lost)}")
        for kind, history in self._histories.items():
            operations = history.finish()
            if violation := check(operations, kind.model):
                raise Wrong(f"{kind.name}: {violation}")
            print(f"{kind.name}: {len(operations)} operations are linearizable")
        for agent in self.cluster.agents:
            if wrong := [line for line in agent.lines if WRONG in line]:
                raise Wrong(f"{agent.name} wrote {wrong[0]}")
        print("faults: " + ", ".join(f"{name} {count} times" for name, count in self._faults.counts.items()))


def main(arguments: list[str]) -> None:
    """Run it, and end with status 1 if anything was wrong."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.real.cluster_faults", description=__doc__.partition("\n\n")[0]
    )
    parser.add_argument("--seconds", type=float, default=300.0, help="how long there is trouble (default 300)")
    parser.add_argument("--seed", type=int, default=1, help="chooses faults and requests (default 1)")
    parser.add_argument("--pause", type=float, default=0.01, help="between two requests of a client (default 0.01)")
    wanted = parser.parse_args(arguments)
    directory = Path(tempfile.mkdtemp(prefix="txc-faults-"))

    async def run(reactor: Any) -> None:
        monotonic(reactor)
        await deferLater(reactor, 0)  # only a running reactor handles signals
        world = World(reactor, wanted.seed, directory)
        reactor.addSystemEventTrigger("before", "shutdown", world.cluster.stop)
        try:
            await world.run(wanted.seconds, wanted.pause)
        except Exception as error:
            world.cluster.write_logs()
            print(
                f"FAILED after {world.seconds:.0f} s: {type(error).__name__}: {error}\n"
                f"logs and transcript are in {directory}",
                flush=True,
            )
            raise SystemExit(1) from error
        world.cluster.stop()
        shutil.rmtree(directory)
        print(f"all is well: seed {wanted.seed}, {world.seconds:.0f} s")

    react(lambda reactor: Deferred.fromCoroutine(run(reactor)))


if __name__ == "__main__":
    main(sys.argv[1:])
