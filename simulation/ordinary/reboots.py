"""
A step in which machines reboot in a pool of more than thirty agents.

Members forget one that has left only between their rounds of probes. In such a pool a round is long, so for a while
some have forgotten it, and others still tell that it has left.
"""

from twisted.internet.defer import Deferred

from simulation.ordinary.machine import OrdinaryMachine
from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.site import CHECK_SECONDS, OrdinaryDatacenter, OrdinarySite

#: The client agents that are added, and how many of them reboot.
CLIENTS, REBOOTING = 30, 12
#: The seconds within which they stop, and the share of them that crash instead of leaving.
SPREAD_SECONDS, CRASH_SHARE = 30.0, 0.15
#: The least and the most seconds for which a machine is off.
OFF_SECONDS = (40.0, 55.0)
#: By then, every member has forgotten the last run of a machine that is back.
FORGOTTEN_SECONDS = 25.0


class _Registrations:
    """Checks that the node of a running agent stays in the catalog, once it has been there."""

    def __init__(self, site: OrdinarySite, dc: OrdinaryDatacenter) -> None:
        self._site = site
        self._dc = dc
        self._stopping: set[tuple[OrdinaryMachine, int]] = set()
        #: The node's C{CreateIndex} for each run of an agent. It also shows a deregistration between two checks.
        self._created: dict[tuple[OrdinaryMachine, int], int] = {}

    def excuse(self, machine: OrdinaryMachine) -> None:
        """Allow the deregistration of an agent until its next start."""
        self._stopping.add((machine, machine.runs))

    def watch(self, seconds: float) -> None:
        """Let time pass, and check all the while."""
        end = self._site.clock.now + seconds
        while self._site.clock.now < end:
            self._check()
            self._site.advance(CHECK_SECONDS)

    def _check(self) -> None:
        site, dc = self._site, self._dc
        created = {node["Node"]: node["CreateIndex"] for node in site.insist(dc, "GET", "/v1/catalog/nodes").json()}
        for machine in dc.running:
            run, index = (machine, machine.runs), created.get(machine.node_name)
            if run in self._stopping:
                continue
            if run in self._created:
                site.require("running_agents_stay", index == self._created[run], f"{machine} was deregistered")
            elif index is not None:
                self._created[run] = index


def _begin_leave(operator: OrdinaryOperator, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> None:
    """Tell an agent to leave, and do not wait for its end."""
    operator.trace(f"{machine} leaves")
    Deferred.fromCoroutine(operator.site.request(dc, machine, "PUT", "/v1/agent/leave"))


def reboot_among_many(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Add many client agents, and reboot some of them. Most leave first, and the others crash."""
    site, rng = operator.site, operator.rng
    registrations, added = _Registrations(site, dc), []
    for _ in range(CLIENTS):  # one after the other, so that their rounds of probes end at different times
        added.append(operator.add(dc, server=False))
        registrations.watch(CHECK_SECONDS)
    plan: list[tuple[float, OrdinaryMachine, str]] = []
    for machine in rng.sample(added, REBOOTING):
        stops_at = site.clock.now + rng.uniform(0.0, SPREAD_SECONDS)
        plan.append((stops_at, machine, "crash" if rng.random() < CRASH_SHARE else "leave"))
        plan.append((stops_at + rng.uniform(*OFF_SECONDS), machine, "start"))
    for time, machine, action in sorted(plan, key=lambda row: row[0]):
        registrations.watch(time - site.clock.now)
        if action == "start":
            operator.start(machine)
        elif action == "crash":
            operator.stop(dc, [machine], "SIGKILL")
        else:
            registrations.excuse(machine)
            _begin_leave(operator, dc, machine)
    registrations.watch(FORGOTTEN_SECONDS)
    operator.wait_until_well(dc.cluster)
    for machine in added:
        _begin_leave(operator, dc, machine)
    site.wait(lambda: ", ".join(f"{one} still runs" for one in added if one.is_up))
    for machine in added:
        site.discard(dc, machine)
