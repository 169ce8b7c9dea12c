"""Keys that expire, in simulated clusters with faults; and planted errors that these must find."""

from collections.abc import Callable
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation import agents
from simulation.agents_workloads import Registers
from simulation.seeds import simulate
from tests import planted_error, seeds, slow
from tests.simulation.planted_errors import leave_out_doctor
from txconsul.leader.kv import expiry as key_expiry
from txconsul.leader.kv.expiry import KeyExpiry
from txconsul.leader.state_watcher import StateWatcher


class ExpiryTests(SynchronousTestCase):
    """Every cluster has such keys, and few others."""

    def setUp(self) -> None:
        self.patch(agents, "EXPIRING_SHARE", 1.0)
        self.patch(agents, "FOLLOWED_SHARE", 0.0)
        self.patch(agents, "WORKLOADS", (Registers,))

    @slow
    def test_seeds(self) -> None:
        """No key expires early, nor late while a leader works."""
        for seed in seeds("expiry", 6, sample=1):
            report = simulate(seed, kind="agents")
            if report is not None:
                self.fail("\n" + report)

    def assertFound(self, law: str, tried: range = range(40)) -> None:
        """Some cluster shows that this is violated."""
        leave_out_doctor(self)
        reports = (simulate(seed, kind="agents") for seed in tried)
        self.assertIn(law, next(filter(None, reports), "nothing was found"))

    @planted_error
    def test_early(self) -> None:
        """
        The simulation reports a violation of C{nothing_expires_early} if a leader deletes keys a third of a second
        before their time.
        """
        make = KeyExpiry.__init__

        def hasty(expiry: Any, store: Any, consensus: Any, releases: Any, wall: Callable[[], int], *rest: Any) -> None:
            make(expiry, store, consensus, releases, lambda: wall() + 300_000_000, *rest)

        self.patch(KeyExpiry, "__init__", hasty)
        self.assertFound("nothing_expires_early")

    @planted_error
    def test_renewedMeanwhile(self) -> None:
        """
        The simulation reports C{nothing_expires_early} if the leader overlooks that a key is just being renewed. About
        one cluster in fifty shows it.
        """
        self.patch(key_expiry, "_may_renew", lambda *write: False)
        self.assertFound("nothing_expires_early", range(61, 461))  # the first one did, unless the agents have changed

    @planted_error
    def test_late(self) -> None:
        """The simulation reports a violation of C{expired_keys_go} if a leader looks at the keys too rarely."""
        self.patch(KeyExpiry, "_check_in", lambda expiry, seconds: StateWatcher._check_in(expiry, seconds + 2.5))
        self.assertFound("expired_keys_go")
