"""Keys that one datacenter copies from another, in simulations with faults; and planted errors that these must find."""

from collections.abc import Iterable
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation import agents
from simulation.agents_workloads import Registers
from simulation.seeds import simulate
from tests import planted_error, seeds, slow
from tests.simulation.planted_errors import leave_out_doctor
from txconsul.leader.kv import replication as key_replication
from txconsul.leader.kv.replication import differences


@slow
class ReplicationTests(SynchronousTestCase):
    """Every world has two datacenters, and few other clients."""

    def setUp(self) -> None:
        self.patch(agents, "WIDE_SHARE", 1.0)
        # clients may begin before three servers of the second datacenter have the policies of the first
        self.patch(agents, "ACL_SHARE", 0.0)
        self.patch(agents, "EXPIRING_SHARE", 0.0)
        self.patch(agents, "FOLLOWED_SHARE", 0.0)
        self.patch(agents, "WORKLOADS", (Registers,))

    def test_seeds(self) -> None:
        """The copies never return to an earlier value, and are equal after the faults. Every third world has more
        servers."""
        for seed in seeds("replication", 6, sample=1):
            report = simulate(seed, None if seed % 3 else 3, kind="agents")
            if report is not None:
                self.fail("\n" + report)

    def assertFound(self, law: str) -> None:
        """Some world shows that this is violated."""
        leave_out_doctor(self)
        reports = (simulate(seed, kind="agents") for seed in range(40))
        self.assertIn(law, next(filter(None, reports), "nothing was found"))

    @planted_error
    def test_kept(self) -> None:
        """The simulation reports that a client never sees the right copies if the leader deletes none."""

        def keeping(*arguments: Any) -> Iterable[Any]:
            _, changed = yield from differences(*arguments)
            return [], changed

        self.patch(key_replication, "differences", keeping)
        self.assertFound("replicated0 does not see everything right")

    @planted_error
    def test_old(self) -> None:
        """
        The simulation reports a violation of C{copies_do_not_go_back} if a leader sometimes sees an earlier state of
        the source.
        """
        lists: list[Any] = []

        def late(store: Any, copied: Any, rows: Any) -> Iterable[Any]:
            lists.append([*rows])
            return differences(store, copied, lists[-3] if len(lists) % 3 == 0 else rows)

        self.patch(key_replication, "differences", late)
        self.assertFound("copies_do_not_go_back")

    @planted_error
    def test_excluded(self) -> None:
        """The simulation reports a violation of C{excluded_keys_stay} if a leader deletes excluded keys, too."""

        def careless(store: Any, copied: Any, rows: Any) -> Iterable[Any]:
            gone, changed = yield from differences(store, copied, rows)
            own = [row.key for row in store.kv.list(b"copied/own/")[1]]
            return gone + own, changed

        self.patch(key_replication, "differences", careless)
        self.assertFound("excluded_keys_stay")
