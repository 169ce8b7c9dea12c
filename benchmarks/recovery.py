"""
What client agents notice when the leader of three servers dies or restarts, with TLS and ACLs.

    python -m benchmarks.recovery [--agents 3000] [--rounds 3] [--beside PROGRAM] [--only restart] [--starve 2]

    death      the leader is killed, and has a third of the agents
    restart    the leader gets SIGTERM, and has five sixths of the agents, as at the end of a rolling restart

The agents are the stand-ins of scale.py. One that loses its subscriptions also sends a read for the leader. Its pause
runs from the loss or refusal of a connection until it is served again. A real client agent of the same server is in use
all the time (recovery_user.py). The programs take turns, each time with new processes and a copy of the same data.
"""

import argparse
import asyncio
import gc
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path
from statistics import median

from benchmarks.agents import Worker, raise_file_limit
from benchmarks.report import print_header, print_row
from benchmarks.scale import INSTANCES_PER_AGENT, STARTING, STEP_SECONDS_MAX, Agents, find_leader, start_servers
from benchmarks.secured import Datacenter, SecuredAgent, empty_datacenter, wait_for
from benchmarks.stand_ins import SERVER_PORT

#: For each event, the leader's signal and its share of the agents.
EVENTS = {"death": (signal.SIGKILL, 1 / 3), "restart": (signal.SIGTERM, 5 / 6)}
#: Consul accepts no longer transactions.
OPERATIONS_MAX = 128
#: Keeps a core busy, but not for longer than the process with this ID is its parent.
BUSY = "import os\nwhile os.getppid() == {}: sum(range(100_000))"

Figures = dict[str, float]


class Disturbed(Exception):
    """The cluster has changed between its start and the event."""


def fill(datacenter: Datacenter, count: int) -> Agents:
    """Create the data of all stand-ins and a real client agent. Then kill the processes, and keep a copy of it."""
    start_servers(datacenter)
    tokens = {"default": datacenter.management, "agent": datacenter.management}
    datacenter.add_agent(3, server=False, acl={"enabled": True, "default_policy": "deny", "tokens": tokens}).kill()
    agents, operations = Agents(datacenter, count), []
    for number, agent in enumerate(agents.all):
        operations.append({"Node": {"Verb": "set", "Node": {"Node": f"host{number}", "Address": agent.host}}})
        for slot in range(INSTANCES_PER_AGENT):
            service, check = agents.instance(number, slot, "passing")
            operations.append({"Service": {"Verb": "set", "Node": f"host{number}", "Service": service}})
            operations.append({"Check": {"Verb": "set", "Check": check}})
    with closing(datacenter.connect(find_leader(datacenter, datacenter.servers)[0])) as api:
        for start in range(0, len(operations), OPERATIONS_MAX):
            api.put("txn", operations[start : start + OPERATIONS_MAX])
    for server in datacenter.servers:
        server.kill()
        shutil.copytree(server.data_directory, f"{server.data_directory}.filled")
    return agents


def start_again(datacenter: Datacenter, program: str) -> None:
    """Start the servers and the real client agent with a program and the data of L{fill}."""
    for agent in datacenter.agents:
        agent.program = program
        shutil.rmtree(agent.data_directory, ignore_errors=True)
        if agent in datacenter.servers:
            shutil.copytree(f"{agent.data_directory}.filled", agent.data_directory)
        agent.start()
    for agent in datacenter.agents:
        with closing(datacenter.connect(agent)) as api:
            wait_for(lambda api=api: api.get("catalog/node/client1?stale"), f"the data at {agent.name}")


def make_own_server_lead(datacenter: Datacenter) -> SecuredAgent:
    """Give the leadership to the server to which the real client agent has the most connections, and return it."""

    def in_hex(host: str) -> str:
        return socket.inet_aton(host)[::-1].hex().upper()

    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    own, established = in_hex(datacenter.clients[0].host), "01"
    peers = Counter(peer for _, local, peer, state, *_ in rows if local.startswith(own) and state == established)
    server = max(datacenter.servers, key=lambda one: peers[f"{in_hex(one.host)}:{SERVER_PORT:04X}"])

    def leads() -> bool:
        if find_leader(datacenter, datacenter.servers)[0] is server:
            return True
        with closing(datacenter.connect(server)) as api:
            api.request("POST", f"operator/raft/transfer-leader?id={api.get('agent/self')['Config']['NodeID']}")
        return False

    wait_for(leads, f"the leadership of {server.name}")
    return server


async def connect(agents: Agents, leader: SecuredAgent, others: Sequence[SecuredAgent], moving: int) -> None:
    """Connect the first C{moving} stand-ins to the leader, and the rest to the other servers in equal shares."""

    async def connect_one(number: int) -> None:
        agent, hosts = agents.all[number], [others[number % 2].host, others[1 - number % 2].host]
        agent.servers = [leader.host, *hosts] if number < moving else [*hosts, leader.host]
        await agent.ping()
        await agents.watch(number)

    await asyncio.wait_for(agents.for_each(connect_one, STARTING), STEP_SECONDS_MAX)
    if any(agent.has_lost_watches.is_set() or agent.servers[0] != leader.host for agent in agents.all[:moving]):
        raise Disturbed("stand-ins have left the leader")


async def stop_leader(
    agents: Agents, leader: SecuredAgent, others: Sequence[SecuredAgent], moving: int, stop: signal.Signals
) -> Figures:
    """Send the leader a signal, and measure until it has exited and its C{moving} stand-ins are served by others."""

    async def follow(number: int) -> float:
        agent = agents.all[number]
        await agent.has_lost_watches.wait()
        await agent.call_elsewhere(leader.host, "Health.NodeChecks", Node=f"host{number}")
        await agent.is_watching.wait()
        return time.monotonic()

    def wait_for_exit() -> float:
        os.waitid(os.P_PID, leader.process.pid, os.WEXITED | os.WNOWAIT)  # its CPU time can still be read
        return time.monotonic()

    def cpu_seconds() -> list[float]:
        of_others = sum(server.cpu_seconds() for server in others)
        return [of_others + leader.cpu_seconds(), of_others, time.process_time()]

    waits = asyncio.gather(asyncio.to_thread(wait_for_exit), *map(follow, range(moving)))
    quiet = cpu_seconds()
    await asyncio.sleep(1)
    before, started = cpu_seconds(), time.monotonic()
    leader.process.send_signal(stop)
    exited_at, *served_at = await asyncio.wait_for(waits, STEP_SECONDS_MAX)
    used = [(end - start) / moving * 1000 for start, end in zip(before, cpu_seconds(), strict=True)]
    watches = [agent.watch_pause for agent in agents.all[:moving]]
    reads = [agent.call_pause for agent in agents.all[:moving]]
    return {
        "pause of watches: median, s": median(watches),
        "pause of watches: longest, s": max(watches),
        "pause of reads: median, s": median(reads),
        "pause of reads: longest, s": max(reads),
        "all are served, s": max(served_at) - started,
        "the leader has exited, s": exited_at - started,
        "CPU ms for each moved agent: all servers": used[0],
        "CPU ms for each moved agent: the two others": used[1],
        "CPU ms for each moved agent: the stand-ins": used[2],
        "CPU ms of all servers in the second before": (before[0] - quiet[0]) * 1000,
        "peak memory of the largest other server, MB": round(max(server.peak_mb() for server in others)),
    }


async def measure(datacenter: Datacenter, agents: Agents, program: str, event: str, starve: int) -> Figures:
    """Start the cluster, and measure one event with C{starve} busy processes beside it."""
    stop, share = EVENTS[event]
    with ExitStack() as cleanup:
        cleanup.callback(agents.disconnect)
        for agent in datacenter.agents:
            cleanup.callback(agent.kill)
        started = time.monotonic()
        start_again(datacenter, program)
        user = Worker("recovery_user", datacenter.clients[0].host, datacenter.ca_file, datacenter.management)
        cleanup.callback(user.kill)
        user.receive()
        leader, moving = make_own_server_lead(datacenter), int(len(agents.all) * share)
        others = [server for server in datacenter.servers if server is not leader]
        await connect(agents, leader, others, moving)
        if find_leader(datacenter, datacenter.servers)[0] is not leader:
            raise Disturbed("another server leads")
        for _ in range(starve):
            busy = cleanup.enter_context(subprocess.Popen([sys.executable, "-c", BUSY.format(os.getpid())]))
            cleanup.callback(busy.kill)
        print(f"set up in {time.monotonic() - started:.0f} s", file=sys.stderr)
        user.send("start")
        figures = await stop_leader(agents, leader, others, moving, stop)
        await asyncio.sleep(1)
        user.send("end")
        failures, *words = user.receive()
    waits = {f"real agent: {name}, s": float(wait) for name, wait in zip(words[::2], words[1::2], strict=True)}
    longest = {"real agent: longest wait, s": max(waits.values())}
    return figures | {"real agent: failed requests": int(failures)} | longest | waits


def format_rounds(values: Sequence[float]) -> str:
    """Return the median of the rounds, with their range if they differ."""
    middle, low, high = (f"{round(value, 2):g}" for value in (median(values), min(values), max(values)))
    return middle if low == high else f"{middle} ({low} to {high})"


async def compare(datacenter: Datacenter, options: argparse.Namespace) -> None:
    """Run all rounds, and print a table for each event. The figures of each round go to standard error at once."""
    started = time.monotonic()
    agents, programs = fill(datacenter, options.agents), ["", *options.beside]
    events = [options.only] if options.only else [*EVENTS]
    results: dict[tuple[str, str], list[Figures]] = defaultdict(list)
    print(f"{time.monotonic() - started:.0f} s: the cluster is filled", file=sys.stderr)
    gc.disable()  # a collection would pause all stand-ins
    for _, event, program in product(range(options.rounds), events, programs):
        gc.collect()
        try:
            figures = await measure(datacenter, agents, program, event, options.starve)
        except Disturbed as error:
            print(f"trying once more, since before the event {error}", file=sys.stderr)
            figures = await measure(datacenter, agents, program, event, options.starve)
        results[event, program].append(figures)
        values = (f"{value:.2f}" for value in figures.values())
        print(f"{time.monotonic() - started:.0f} s: {event}, {program or 'txconsul'}:", *values, file=sys.stderr)
    for event in events:
        print_header(f"{event}, {options.agents:,} agents", "txconsul", *options.beside)
        for name in figures:
            print_row(name, *(format_rounds([one[name] for one in results[event, program]]) for program in programs))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--agents", type=int, default=3000, help="at least 25")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--beside", action="append", default=[], help="also measure this earlier release of txconsul")
    parser.add_argument("--only", choices=EVENTS, help="measure only this event")
    parser.add_argument("--starve", type=int, default=0, help="run so many busy processes during the event")
    parser.add_argument("--logs", type=Path, help="keep the agents' logs in this directory")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    # An earlier release writes the data, since it may be unable to read that of a later one.
    with empty_datacenter(["", *options.beside][-1], options.logs) as datacenter:
        asyncio.run(compare(datacenter, options))
    return 0


if __name__ == "__main__":
    sys.exit(main())
