"""
Five agents with C{lan = "tls"}, each in a network namespace that drops all UDP. They are watched for a time, then one
is killed. As root::

    python -m tests.real.namespaces.without_udp --seconds 600
"""

import argparse
import re
import sys
import time
from collections.abc import Sequence
from typing import NamedTuple

from tests.real.namespaces.network import Agent, Namespace, Site, skip_reason
from tests.real.process import until

SERVERS, CLIENTS = 3, 2
_ALIVE, _FAILED = 1, 4
_FIREWALL = """nft -f - <<END
table inet firewall {
  chain outgoing { type filter hook output priority 0; meta l4proto udp counter drop; }
  chain incoming { type filter hook input priority 0; meta l4proto udp counter drop; }
}
END"""


class Observation(NamedTuple):
    """
    What happened. Counts are sums over the agents.

    @ivar join_seconds: from the start of the processes until each agent lists all as alive.
    @ivar suspicions: messages that a member is suspected, while all were alive.
    @ivar false_failures: how often an agent counted a living member as failed, during the whole run.
    @ivar detection_seconds: from the kill until all others list that agent as failed.
    @ivar cpu_seconds: used while they were watched.
    """

    join_seconds: float
    suspicions: int
    false_failures: int
    detection_seconds: float
    dropped_datagrams: int
    cpu_seconds: float


def observe(site: Site, seconds: float, **settings: object) -> Observation:
    """
    Run the agents.

    @param settings: more of their configuration. Without any, gossip has its default timing.
    @raise AssertionError: they do not join, or do not detect the killed one.
    """
    switch = Namespace(site)
    switch.run("ip link add name switch up type bridge")
    addresses = [f"10.1.0.{number}" for number in range(1, SERVERS + CLIENTS + 1)]
    hosts = [switch.add_neighbour(f"port{number}", address) for number, address in enumerate(addresses)]
    for number, host in enumerate(hosts):
        switch.run(f"ip link set port{number} master switch")
        host.run(_FIREWALL)

    started_at = time.monotonic()
    agents = [
        Agent(
            host,
            f"agent{number + 1}",
            addresses[number],
            server=number < SERVERS,
            bootstrap_expect=SERVERS if number < SERVERS else 0,
            retry_join=addresses[:SERVERS],
            transports={"lan": "tls", "wan": "tls"},
            telemetry={"prometheus_retention_time": "24h"},
            **settings,
        )
        for number, host in enumerate(hosts)
    ]
    statuses = {agent.name: _ALIVE for agent in agents}
    _wait_for_members(agents, statuses)
    joined_at, cpu_at_start = time.monotonic(), _cpu_seconds(agents)

    time.sleep(seconds)  # the agents count every failure themselves, however short it is
    cpu_seconds = _cpu_seconds(agents) - cpu_at_start
    suspicions = _count(agents, "memberlist_msg_suspect")
    *survivors, victim = agents
    false_failures = _count([victim], "serf_member_failed")

    victim.process.kill()
    killed_at = time.monotonic()
    _wait_for_members(survivors, {**statuses, victim.name: _FAILED})
    detection_seconds = time.monotonic() - killed_at
    for agent in survivors:  # events are coalesced, so the counter may be later than the list
        until(lambda agent=agent: _count([agent], "serf_member_failed"), lambda: "the failure is not counted")
    false_failures += _count(survivors, "serf_member_failed") - len(survivors)
    dropped = sum(int(count) for host in hosts for count in re.findall(r"packets (\d+)", host.run("nft list ruleset")))
    return Observation(joined_at - started_at, suspicions, false_failures, detection_seconds, dropped, cpu_seconds)


def _wait_for_members(agents: Sequence[Agent], statuses: dict[str, int]) -> None:
    for agent in agents:
        until(
            lambda agent=agent: agent.members() == statuses,
            lambda agent=agent: f"{agent.name} does not list {statuses}:\n{agent.process.output}",
        )


def _count(agents: Sequence[Agent], counter: str) -> int:
    """The sum of a counter of the LAN pool since the start."""
    text = "".join(agent.request("GET", "agent/metrics?format=prometheus").body.decode() for agent in agents)
    return sum(int(float(value)) for value in re.findall(rf'^consul_{counter}{{.*"lan".*}} (\S+)$', text, re.MULTILINE))


def _cpu_seconds(agents: Sequence[Agent]) -> float:
    return sum(agent.process.cpu_seconds() for agent in agents)


def main() -> int:
    """Print the observation; return 1 if a living agent was declared dead."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=600, help="how long the living agents are watched")
    seconds = parser.parse_args().seconds
    if reason := skip_reason("nft"):
        sys.exit(reason)
    with Site() as site:
        observation = observe(site, seconds)
    print(f"{SERVERS} servers and {CLIENTS} client agents started and joined in {observation.join_seconds:.1f} s")
    print(f"watched for {seconds:g} s, in which they used {observation.cpu_seconds:.1f} s of CPU together")
    print(f"messages that suspect a living agent: {observation.suspicions}")
    print(f"living agents declared dead: {observation.false_failures}")
    print(f"a killed agent was failed for all others after {observation.detection_seconds:.1f} s")
    print(f"UDP packets that the firewalls dropped: {observation.dropped_datagrams}")
    return 1 if observation.false_failures else 0


if __name__ == "__main__":
    sys.exit(main())
