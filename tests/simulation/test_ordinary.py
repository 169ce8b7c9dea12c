"""Ordinary life without faults, and planted errors that its rules must find."""

from twisted.trial.unittest import SynchronousTestCase

from simulation.invariants import InvariantViolated
from simulation.ordinary import slowness
from simulation.ordinary.operator import OrdinarySetup
from simulation.ordinary.steps import STEPS
from simulation.ordinary.world import OrdinaryWorld
from simulation.pausing import pauses_after_every_step
from simulation.seeds import simulate
from tests import long_search, new_seeds, planted_error, slow
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.agent.server import delegate
from txconsul.agent.server.raft_data.checks import RaftData
from txconsul.agent.server.separate_clusters import SeparateClusters
from txconsul.errors import Corrupt
from txconsul.raft.replication import Leadership
from txconsul.raft.runner.backlog import CommitBacklog
from txconsul.raft.slow_disk import DiskAction, DiskWatch
from txconsul.rpc import suspicion
from txconsul.serf import rejoining
from txconsul.serf.rejoining import OwnCluster
from txconsul.serf.snapshot import Snapshot
from txconsul.storage import disk_thread
from txconsul.system.scheduling.load_meter import Load

SINGLE, THREE = OrdinarySetup("open", (1,)), OrdinarySetup("open", (3,))
FEDERATED, SECURED = OrdinarySetup("acls", (1, 1)), OrdinarySetup("secured", (1,))
#: Small worlds that have each step between them.
SAMPLE = {
    "single": (
        SINGLE,
        "write_much replace_at_once restart_one restart_in_turn move_data_directory put_back_copy restore_snapshot"
        " recover_with_peers_file switch_all_off_for_weeks rebuild_or_rename use_read_replica restore_single_server"
        " pause_client",
    ),
    "three": (
        THREE,
        "restart_at_other_addresses transfer_leadership delete_raft_folder empty_each_server change_role"
        " switch_one_off_for_weeks recover_alone shrink grow",
    ),
    "neighbours": (
        SINGLE,
        "practise_restore take_over_neighbour found_neighbour move_to_new_cluster move_to_old_addresses"
        " return_beside_neighbour",
    ),
    "moving": (
        SINGLE,
        "cut_off_client_during_move restart_servers_during_move start_client_from_image recreate_container"
        " move_peers_of_cut_off_server rebuild_on_former_server",
    ),
    "slow": (
        THREE,
        "slow_disks slow_links slow_client_link give_up_during_restart restart_application stay_idle"
        " hand_over_on_slow_disks",
    ),
    "reboots": (SINGLE, "reboot_among_many"),
    "federated": (
        FEDERATED,
        "restore_into_new_federation slow_wan accept_empty_primary replace_secondary promote_secondary",
    ),
    "secured": (SECURED, "replace_one_by_one rotate_secrets restore_on_new_servers restart_all"),
}


class OrdinaryTests(SynchronousTestCase):
    """No rule is violated in any world."""

    def assertPasses(self, name, *rules):
        """A world of the sample violates no rule, and these rules have applied."""
        setup, steps = SAMPLE[name]
        world = OrdinaryWorld(1, setup=setup, steps=steps.split())
        try:
            world.run()
        except InvariantViolated as violation:
            self.fail("\n".join([f"{violation} ({violation.invariant})", world.faults, *world.transcript.last(12)]))
        for rule in ("agents_start", "no_repair_is_needed", *rules):
            self.assertGreater(world.checked[rule], 0, rule)

    def test_sampleIsComplete(self):
        """Each step is in a world of the sample that can have it."""
        fitting = {name for setup, steps in SAMPLE.values() for name in steps.split() if STEPS[name].fits(setup)}
        self.assertEqual(fitting, set(STEPS))

    @slow
    def test_single(self):
        """No rule is violated when a single server is replaced, restarted, moved and restored."""
        self.assertPasses("single")

    @slow
    def test_three(self):
        """No rule is violated when three servers change their addresses, data and roles."""
        with pauses_after_every_step():
            self.assertPasses("three")

    @slow
    def test_neighbours(self):
        """Clusters stay apart, and no other rule is violated, when neighbouring clusters come and go."""
        self.assertPasses("neighbours", "clusters_stay_apart")

    @slow
    def test_moving(self):
        """Clusters stay apart when names and addresses come to lead elsewhere while agents are cut off or restart."""
        self.assertPasses("moving", "clusters_stay_apart")

    @slow
    def test_slow(self):
        """
        With slow disks and links, patient clients succeed, the leader stays, writes apply once, and no agent counts as
        overloaded or frozen.
        """
        self.assertPasses(
            "slow",
            "patient_clients_succeed",
            "leader_stays",
            "idle_agents_are_not_overloaded",
            "slow_is_not_frozen",
            "writes_apply_once",
        )

    @slow
    def test_reboots(self):
        """Running agents stay members when client agents reboot in a pool of more than thirty."""
        self.assertPasses("reboots", "running_agents_stay")

    @slow
    def test_federated(self):
        """
        Patient clients succeed, and no rule is violated, when two datacenters with ACLs are replaced and change their
        roles.
        """
        self.assertPasses("federated", "patient_clients_succeed")

    @slow
    def test_secured(self):
        """No rule is violated when a secured server is replaced, and restored on a new machine."""
        self.assertPasses("secured")

    @long_search
    def test_seeds(self):
        """No rule is violated in worlds whose setup and steps are chosen at random."""
        for seed in new_seeds(5):
            report = simulate(seed, kind="ordinary")
            if report is not None:
                self.fail("\n" + report)


@planted_error
class MistakeTests(PlantedErrorCase):
    """Each rule finds a protection that acts in a harmless situation."""

    def assertFinds(self, rule, setup, steps):
        """One of a few worlds violates a rule."""
        found = []
        for seed in range(6):
            try:
                OrdinaryWorld(seed, setup=setup, steps=steps.split()).run()
            except InvariantViolated as violation:
                if violation.invariant == rule:
                    return
                found.append(violation.invariant)
        self.fail(f"{rule} was not violated, but {found}")

    def test_snapshotOfFormerServers(self):
        """
        The simulation reports a violation of C{agents_start} if a server refuses a snapshot from its leader that lists
        none of the present servers.
        """

        def check(data, node_id, stored_id, progress):
            servers = {server.id for server in data.snapshot.configuration.servers}
            if servers and progress.group and servers.isdisjoint(progress.group):
                raise Corrupt("this snapshot has other servers")

        self.patch(RaftData, "check", check)
        self.assertFinds("agents_start", SINGLE, "write_much replace_at_once")

    def test_startingServerIsEmpty(self):
        """
        The simulation reports a violation of C{no_repair_is_needed} if empty servers believe a server without peers,
        although it still reads its data.
        """
        self.patch(delegate, "ask_for_group", lambda routing, pool, server: routing.peers(server).addCallback(bool))
        self.assertFinds("no_repair_is_needed", THREE, "recover_alone recover_alone")

    def test_refusedSnapshotIsRepeated(self):
        """
        The simulation reports a violation of C{no_repair_is_needed} if a leader keeps sending the snapshot that a
        follower has refused.
        """
        start = Leadership._start_snapshot

        def start_same(leadership, progress, *arguments):
            progress.has_refused_snapshot = False
            start(leadership, progress, *arguments)

        self.patch(Leadership, "_start_snapshot", start_same)
        self.assertFinds("no_repair_is_needed", THREE, "recover_with_peers_file recover_with_peers_file")

    def test_returningServerRefused(self):
        """
        The simulation reports a violation of C{no_repair_is_needed} if a leader takes each server that it has added
        before for a separate cluster.
        """
        added = set()

        def may_add(clusters, server):
            is_new = server.id not in added
            added.add(server.id)
            return is_new

        self.patch(SeparateClusters, "may_add", may_add)
        self.assertFinds("no_repair_is_needed", SINGLE, "grow restart_at_other_addresses")

    def test_lastServerJoinsNewCluster(self):
        """
        The simulation reports a violation of C{clusters_stay_apart} if servers join whatever their DNS name leads to,
        and leaders add them.
        """
        self.patch(OwnCluster, "refusal", lambda *arguments: "")
        self.patch(SeparateClusters, "may_add", lambda clusters, server: True)
        self.assertFinds("clusters_stay_apart", THREE, "move_to_new_cluster")

    def test_clientFollowsAtOnce(self):
        """
        The simulation reports a violation of C{clusters_stay_apart} if client agents follow another cluster as soon as
        they have lost their servers.
        """
        self.patch(rejoining, "FOLLOW_SECONDS", 0.0)
        for step in ("cut_off_client_during_move", "restart_servers_during_move"):
            self.assertFinds("clusters_stay_apart", SINGLE, step)

    def test_incarnationForgotten(self):
        """
        The simulation reports a violation of C{running_agents_stay} if agents begin each run with the same incarnation.
        """
        self.patch(Snapshot, "incarnation", 0)
        self.assertFinds("running_agents_stay", SINGLE, "reboot_among_many")

    def test_lateReplyIsFailure(self):
        """
        The simulation reports a violation of C{patient_clients_succeed} if agents give up a datacenter as soon as they
        suspect its servers.
        """
        self.patch(suspicion, "PROBES_MAX", 0)
        self.patch(suspicion, "ROUND_TRIP_MAX", 0.0)
        self.patch(slowness, "WAN_ROUND_TRIPS", (4.0,))
        self.assertFinds("patient_clients_succeed", FEDERATED, "slow_wan")

    def test_handoverToEqualDisk(self):
        """
        The simulation reports a violation of C{leader_stays} if a leader hands over whenever its followers have
        finished first.
        """

        def check(disk, majority, best, now, *, is_full):
            return DiskAction.HAND_OVER if majority > disk._log.durable else None

        def add_tolerant(clients, machine, request):
            clients.add(machine, request, slowness.PATIENT_INTERVAL, slowness.PATIENT_SECONDS)

        self.patch(DiskWatch, "check", check)
        self.patch(slowness._Clients, "add_patient", add_tolerant)  # they would notice it first
        self.assertFinds("leader_stays", THREE, "slow_disks")

    def test_waitingIsFrozen(self):
        """
        The simulation reports a violation of C{slow_is_not_frozen} if followers call themselves frozen whenever an
        entry waits.
        """
        self.patch(CommitBacklog, "is_frozen", lambda backlog, now, installs_snapshot: bool(backlog.commits))
        self.patch(slowness, "SYNC_SECONDS", (1.5,))
        self.assertFinds("slow_is_not_frozen", THREE, "slow_disks")

    def test_slowSyncIsHang(self):
        """The simulation reports a violation of C{slow_is_not_frozen} if agents take a slow disk for a hanging one."""
        self.patch(disk_thread, "CHECK_SECONDS", 0.2)
        self.assertFinds("slow_is_not_frozen", SINGLE, "slow_disks")

    def test_outageIsOverload(self):
        """
        The simulation reports a violation of C{idle_agents_are_not_overloaded} if agents count as busy whenever clients
        give up.
        """
        self.patch(Load, "is_busy", lambda load, datacenter="": True)
        self.assertFinds("idle_agents_are_not_overloaded", SINGLE, "give_up_during_restart")
