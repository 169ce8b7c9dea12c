"""The simulation of thin links, forgotten connections and servers that are cut off."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.links.world import SCENARIOS
from simulation.seeds import simulate
from tests import long_search, new_seeds, planted_error, slow, tries
from txconsul.agent.routing import leader_checks
from txconsul.api.rpc import health_subscriptions
from txconsul.net.grpc.pings import PingTimer
from txconsul.raft import window
from txconsul.raft.replication import Leadership
from txconsul.rpc.router import Router
from txconsul.rpc.suspicion import ServerMonitor


class LinksTests(SynchronousTestCase):
    """The rules hold."""

    def assertHolds(self, seeds):
        self.assertEqual("\n".join(filter(None, (simulate(seed, kind="links") for seed in seeds))), "")

    @slow
    def test_seeds(self):
        """The simulation of network links violates no rule."""
        self.assertHolds(new_seeds(10 * len(SCENARIOS) // 3, sample=3))

    @long_search
    def test_eachFault(self):
        """No fault of network links violates a rule. Consecutive seeds have different ones."""
        self.assertHolds(range(len(SCENARIOS)))

    @slow
    def test_agentMovesSubscriptions(self):
        """Subscriptions leave a server without a leader even if it does not end them."""
        self.patch(health_subscriptions, "LEADERLESS_SECONDS", float("inf"))
        first = [*SCENARIOS].index("cut_off_server")
        for seed in range(first, tries(4) * len(SCENARIOS), len(SCENARIOS)):
            self.assertIsNone(simulate(seed, kind="links"))


@planted_error
class MistakeTests(SynchronousTestCase):
    """Each rule finds a mistake."""

    def assertFinds(self, rule, fault, rounds=range(30)):
        tried = [[*SCENARIOS].index(fault) + number * len(SCENARIOS) for number in rounds]
        self.assertTrue(any(f"({rule})" in (simulate(seed, kind="links") or "") for seed in tried))

    def test_copies(self):
        """The simulation reports a violation of C{no_waste} if the leader takes a late reply for a loss."""
        self.patch(Leadership, "_check_arrival", Leadership.lost)
        self.assertFinds("no_waste", "catch_up")

    def test_smallWindow(self):
        """The simulation reports a violation of C{no_waste} if the window does not grow."""
        self.patch(window, "WINDOW_MAX", window.WINDOW_MIN)
        self.assertFinds("no_waste", "catch_up")

    def test_earlyStepDown(self):
        """
        The simulation reports a violation of C{leader_stays} if the leader counts the silence of its followers from the
        sending of its messages.
        """
        lost_at = property(lambda one: max(one.lease_until - one._timing.lease, one._since) + one._timing.heartbeat)
        self.patch(Leadership, "lost_at", lost_at)
        self.assertFinds("leader_stays", "distant_voters", range(435, 1000))  # about one world in 300 shows it

    def test_stalledConnection(self):
        """The simulation reports a violation of C{working_paths_are_used} if calls stay on a silent connection."""
        self.patch(ServerMonitor, "on_stalled", lambda *_: None)
        self.assertFinds("working_paths_are_used", "forget_client")

    def test_noPatience(self):
        """
        The simulation reports a violation of C{slow_paths_work} if requests fail as soon as all servers are suspected.
        """
        self.patch(Router, "is_awaited", lambda *_: False)
        self.assertFinds("slow_paths_work", "slow_wan")

    def test_sameServer(self):
        """
        The simulation reports a violation of C{working_paths_are_used} if a client agent keeps a server that has no
        path.
        """
        self.patch(Router, "has_no_path", lambda *_: None)
        self.assertFinds("working_paths_are_used", "server_without_wan")

    def test_noPings(self):
        """The simulation reports a violation of C{working_paths_are_used} if a peering gets no pings."""
        self.patch(PingTimer, "on_data", lambda *_: None)
        self.assertFinds("working_paths_are_used", "forget_peering")

    def test_readsStay(self):
        """
        The simulation reports a violation of C{no_watcher_stays_behind} if reads stay at a server without a leader.
        """
        self.patch(ServerMonitor, "leave", lambda *_: None)
        self.assertFinds("no_watcher_stays_behind", "cut_off_server")

    def test_storm(self):
        """The simulation reports a violation of C{no_storm} if an agent asks for a leader all the time."""
        self.patch(leader_checks, "IDLE_PING_SECONDS", 0.2)
        self.assertFinds("no_storm", "no_leader")
