"""The base class of tests with real Envoys."""

import atexit
import re
from collections.abc import Callable
from functools import cached_property, wraps
from pathlib import Path
from typing import Any
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

from tests.mesh.harness.agent import new_directory
from tests.mesh.harness.cluster import Cluster
from tests.mesh.harness.envoy import envoy_program
from tests.real.process import until

#: The last lines of each log that the report of a failure has, and their length.
_REPORT_LINES, _REPORT_COLUMNS = 40, 1000
#: What every Envoy logs.
_ROUTINE = re.compile(r"\]\[info\]\[\w+\] \S+ (?![cl]ds: )|^  |no configured limit")
#: The clusters that the tests of this process share, by name.
_shared: dict[str, Cluster] = {}
#: The cluster and the result of each function of L{MeshTestCase.shared_setup}.
_setups: dict[object, tuple[Cluster, Any]] = {}


def _stop_shared() -> None:
    while _shared:
        _shared.popitem()[1].stop()


def _stop_setups(in_use: list[Cluster]) -> None:
    for set_up, (cluster, _) in [*_setups.items()]:
        if cluster not in in_use:
            del _setups[set_up]
            cluster.stop()


class MeshTestCase(SynchronousTestCase):
    """
    A test that fails also if an Envoy has rejected anything, or an agent has logged a traceback. A failure has the
    logs of all processes. Without Envoy, it is skipped.

    Services, config entries, peerings, prepared queries and ACL objects are removed from shared clusters after each
    test. A test that changes more, such as the certificate authority, or that stops an agent, uses L{new_cluster}.
    """

    def run(self, result: Any) -> None:
        self._clusters: list[Cluster] = []
        for name in ("setUp", self._testMethodName):
            setattr(self, name, self._with_logs(getattr(self, name)))
        self.addCleanup(self._clean_up)
        super().run(result)

    # ---- clusters ----

    @property
    def cluster(self) -> Cluster:
        """The shared cluster, C{dc1}."""
        return self.shared_cluster("dc1", datacenter="dc1")

    @property
    def secondary(self) -> Cluster:
        """The shared datacenter C{dc2}, which has joined C{dc1}. Tests without it may see it too."""
        return self.shared_cluster("dc2", datacenter="dc2", primary=self.cluster)

    @property
    def peer(self) -> Cluster:
        """A shared cluster of its own, C{dc3}, for L{Cluster.peer_with}."""
        return self.shared_cluster("dc3", datacenter="dc3")

    def shared_cluster(self, name: str, **arguments: Any) -> Cluster:
        """The cluster that all tests with this name for it share. The first one starts it, with these arguments."""
        if name not in _shared:
            _shared[name] = self.new_cluster(**arguments)
            atexit.register(_stop_shared)  # it runs before the removal of the directories
        self._use(_shared[name])
        return _shared[name]

    def shared_setup[T](self, set_up: Callable[[Cluster], T], **arguments: Any) -> T:
        """
        Call a function with a new cluster, and return its result also to the following tests.

        The cluster is not reset, and its programs go on, until a test has not asked for it.
        """
        if set_up in _setups:
            self._use(_setups[set_up][0])
        else:
            cluster = self.new_cluster(**arguments)
            _setups[set_up] = cluster, set_up(cluster)
            atexit.register(_stop_setups, [])
        return _setups[set_up][1]

    def _use(self, cluster: Cluster) -> None:
        if cluster not in self._clusters:
            self._clusters.append(cluster)
            for agent in cluster.agents:
                agent.clear_log()

    def new_cluster(self, datacenter: str = "dc1", **arguments: Any) -> Cluster:
        """Start a L{Cluster} for this test alone."""
        envoy_program()
        cluster = Cluster(datacenter, **arguments)
        self._clusters.append(cluster)
        cluster.start()
        return cluster

    @cached_property
    def directory(self) -> Path:
        """For files and Unix sockets of this test."""
        return new_directory()

    # ---- assertions ----

    def assertEventually[T](self, look: Callable[[], T], expected: T) -> None:
        """Call a function until it returns a value. A connection error or invalid JSON counts as another value."""
        last: object = None

        def is_expected() -> bool:
            nonlocal last
            for envoy in (envoy for cluster in self._clusters for envoy in cluster.envoys):
                assert not envoy.rejections(), f"Envoy {envoy.name} has rejected its configuration"
            try:
                last = look()
            except (OSError, ValueError) as error:
                last = error
            return last == expected

        until(is_expected, lambda: f"{last!r} instead of {expected!r}")

    def assertEventuallyIn(self, member: object, look: Callable[[], Any]) -> None:
        """Call a function until its result, such as a log, contains something."""
        self.assertEventually(lambda: member if member in (found := look()) else found, member)

    # ---- the end of a test ----

    def _with_logs(self, method: Callable[[], None]) -> Callable[[], None]:
        @wraps(method)
        def run() -> None:
            try:
                method()
            except SkipTest:
                raise
            except Exception as error:
                failure = self.failureException(f"{type(error).__name__}: {error}\n{self._logs()}")
                raise failure.with_traceback(error.__traceback__) from None

        return run

    def _logs(self) -> str:
        logs = []
        for cluster in self._clusters:
            logs += [(agent.name, agent.log) for agent in cluster.agents]
            logs += [(f"Envoy {envoy.name}", envoy.log) for envoy in cluster.envoys]
            logs += [(name, process.output) for name, process in cluster.processes.items()]
        report = []
        for name, log in logs:
            lines = [
                line[:_REPORT_COLUMNS]
                for line in log.splitlines()
                if not (name.startswith("Envoy") and _ROUTINE.search(line))
            ]
            report += [f"---- {name} ----", *lines[-_REPORT_LINES:]]
        return "\n".join(report)

    def _clean_up(self) -> None:
        clusters = self._clusters
        _stop_setups(in_use=clusters)
        running_on = [cluster for cluster, _ in _setups.values()]
        ending = [cluster for cluster in clusters if cluster not in running_on]
        for cluster in ending:
            cluster.stop_programs()
        problems = [line for cluster in clusters for envoy in cluster.envoys for line in envoy.rejections()]
        agents = [agent for cluster in clusters for agent in cluster.agents]
        problems += [f"{agent.name} has logged a traceback" for agent in agents if "Traceback" in agent.log]
        logs = self._logs()
        shared = [cluster for cluster in clusters if cluster in _shared.values()]
        for cluster in ending:
            if cluster not in shared:
                cluster.stop()
        try:
            for cluster in shared:
                cluster.reset()
        except Exception as error:
            _stop_shared()  # the next test starts new ones
            problems.append(f"the shared clusters cannot be reset: {error!r}")
        if problems:
            self.fail("\n".join([*problems, logs]))
