"""Simulates one fault of a link, with rules that limit time and bytes. Consecutive seeds have different faults."""

from contextlib import suppress

from twisted.python.failure import Failure

from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.links.paths import LocalPath, PeeringPath, RemotePath
from simulation.links.replication import ThinLink
from simulation.links.scenario import LinkScenario

SCENARIOS: dict[str, type[LinkScenario]] = {
    **dict.fromkeys(("catch_up", "snapshot", "burst", "distant_voters"), ThinLink),
    **dict.fromkeys(("forget_client", "forget_all", "silent_server", "cut_off_server", "no_leader"), LocalPath),
    **dict.fromkeys(("forget_wan", "server_without_wan", "cut_off_remote_server"), RemotePath),
    "forget_peering": PeeringPath,
    "slow_client": LocalPath,
    "slow_wan": RemotePath,
}


class _TimeIsUp(Exception):
    """The simulation has reached the time at which it was to stop."""


def _stop() -> None:
    raise _TimeIsUp


class LinksWorld:
    """
    @ivar transcript: stays empty, since C{faults} describes the whole world.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "links"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: is ignored: each datacenter has three."""
        fault = [*SCENARIOS][seed % len(SCENARIOS)]
        self._scenario = SCENARIOS[fault](fault, seed)
        self.seed = seed
        self.size = len(self._scenario.cluster.servers)
        self.clock = self._scenario.clock
        self.transcript = Transcript()
        self.histories_checked = 0

    @property
    def faults(self) -> str:
        """What the seed has chosen."""
        return ", ".join(self._scenario.notes)

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop at this time.
        @raise InvariantViolated: a rule was violated.
        """
        failures: list[Failure] = []
        if until is not None:
            self.clock.callLater(max(0.0, until - self.clock.now), _stop)
        with logged_failures(failures.append), suppress(_TimeIsUp):
            try:
                self._scenario.run()
            finally:  # the collector would otherwise end their coroutines during another world
                for client in self._scenario.cluster.clients:
                    self._scenario.cluster.result(client.stop())
        if failures:
            raise as_violation(failures[0])
