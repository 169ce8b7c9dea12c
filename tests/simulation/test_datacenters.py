"""Simulated federations with faults, and planted errors that their rules must find."""

from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from simulation.datacenters import changing_primaries, faults, federation, world
from simulation.datacenters.clients import FailoverClient, LocalClient, RemoteClient
from simulation.datacenters.federation import others
from simulation.datacenters.mesh import MeshClient
from simulation.datacenters.replication import ReplicatedWriter
from simulation.invariants import InvariantViolated
from simulation.seeds import simulate, simulate_all
from tests import failed_seeds, long_search, new_seeds, planted_error, seeds, slow
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.agent.tokens import remote_token_resolver
from txconsul.api.methods import replicated_writes
from txconsul.api.methods.catalog import failover_race
from txconsul.api.rpc.remote_requests import RemoteRequest
from txconsul.door import token_resolver
from txconsul.features.envoy.proxies import gateway_queries, upstreams
from txconsul.leader.acl.replication import RemainingTokens
from txconsul.leader.mesh.primary_ca import PrimaryAuthority
from txconsul.leader.replication_sources import VerifiedSource
from txconsul.leader.replicator import Replicator
from txconsul.rpc import silence
from txconsul.rpc.router import Router
from txconsul.swim.moves import MoveChecks


@slow
class DatacentersTests(SynchronousTestCase):
    """No rule is violated in any federation."""

    def assertHolds(self, tried) -> None:
        """The worlds of these seeds violate nothing."""
        for seed in tried:
            report = simulate(seed, kind="datacenters")
            if report is not None:
                self.fail("\n" + report)

    def test_seeds(self) -> None:
        """Simulated federations violate no rule under random faults."""
        self.assertHolds(new_seeds(4))

    def test_absentPrimary(self) -> None:
        """No rule is violated in a small federation with ACLs whose primary datacenter is away for a while."""
        with (
            patch.multiple(world, CLIENTS=(), ABSENT_PRIMARY_SHARE=1.0),
            patch.multiple(faults, PROCEDURES={"nothing": 1}),
            patch.multiple(federation, LAYOUTS=((1, 3, 1),), ACL_SHARE=1.0, TOKEN_REPLICATION_SHARE=1.0),
        ):
            self.assertHolds([0])

    @long_search
    def test_changingPrimaries(self) -> None:
        """No rule is violated in small federations whose operator changes the primary datacenter."""
        with (
            patch.multiple(world, CLIENTS=(), ABSENT_PRIMARY_SHARE=0.0, CHANGING_PRIMARIES_SHARE=1.0),
            patch.multiple(faults, PROCEDURES={"nothing": 1}),
            patch.multiple(federation, LAYOUTS=((1, 1, 1),)),
        ):
            self.assertHolds(range(0, 4 * world.SEEDS_PER_FEDERATION, world.SEEDS_PER_FEDERATION))

    @long_search
    def test_moreSeeds(self) -> None:
        """The federations whose seeds once failed in rare ways violate no rule. Each takes seconds to start."""
        self.assertHolds(failed_seeds("more-datacenters"))

    @long_search
    def test_layouts(self) -> None:
        """
        No rule is violated in five worlds of each of several federations. The seeds are far apart, because consecutive
        ones share a federation.
        """
        tried = [number * world.SEEDS_PER_FEDERATION + rest for number in seeds("federations", 2) for rest in range(5)]
        reports = [report for report, _ in simulate_all("datacenters", tried, None, 1) if report]
        if reports:
            self.fail("\n" + "\n".join(reports))

    @long_search
    def test_sharedStart(self) -> None:
        """A seed gives the same run alone as in a copy of a federation that was started for several seeds."""
        run = world.DatacentersWorld.run

        def report_transcript(simulation, until=None):
            run(simulation, simulation.clock.now + 6)
            raise InvariantViolated("transcript", f"{simulation.transcript.count} {simulation.transcript.hash}")

        self.patch(world.DatacentersWorld, "run", report_transcript)
        first, second = (report for report, _ in simulate_all("datacenters", [20, 21], 1, 1))
        self.assertEqual(second, simulate(21, 1, kind="datacenters"))
        self.assertRegex(second, r"FAILED: \d\d+ ")
        self.assertNotEqual(first.splitlines()[0], second.splitlines()[0])


@planted_error
class MistakeTests(PlantedErrorCase):
    """Each rule finds a planted error. The worlds have only the clients and faults that matter for it."""

    def assertFinds(
        self, rule, clients, procedure="nothing", fault="slow_link", servers=1, absences=0.0, changes=0.0, **shares
    ) -> None:
        """One of a few worlds violates a rule. @param shares: constants of L{federation}."""
        with (
            patch.multiple(world, CLIENTS=clients, SEEDS_PER_FEDERATION=1, ABSENT_PRIMARY_SHARE=absences),
            patch.multiple(world, CHANGING_PRIMARIES_SHARE=changes),
            patch.multiple(faults, PROCEDURES={procedure: 1}, LINK_FAULTS=(fault,)),
            patch.multiple(federation, **{"LATE_SHARE": 0.0, "ACL_SHARE": 1.0, "TOKEN_REPLICATION_SHARE": 1, **shares}),
        ):
            reports = (simulate(seed, servers, kind="datacenters") or "" for seed in range(20))
            self.assertTrue(any(f"({rule})" in report for report in reports), "nothing was found")

    def test_noWaitForReplication(self) -> None:
        """
        The simulation reports a violation of C{writes_are_usable_at_once} if a secondary responds to a write before it
        has replicated it.
        """
        self.patch(replicated_writes, "WAIT_SECONDS", 0.0)
        self.assertFinds("writes_are_usable_at_once", [ReplicatedWriter])

    def test_gatewaysFromPrimary(self) -> None:
        """
        The simulation reports a violation of C{secondaries_need_no_primary} if sidecars learn of mesh gateways only
        from federation states.
        """

        def from_state(queries, datacenter):
            return (gateway_queries._watch_states(queries).value or {}).get(datacenter)

        self.patch(upstreams, "mesh_gateways", from_state)
        self.assertFinds("secondaries_need_no_primary", [], absences=1.0)

    def test_tokensFromPrimary(self) -> None:
        """
        The simulation reports a violation of C{datacenters_are_isolated} if a secondary asks the primary about tokens
        although it replicates them.
        """
        self.patch(token_resolver, "has_replicated_tokens", lambda store: False)
        self.assertFinds("datacenters_are_isolated", [LocalClient], fault="silent_datacenter")

    def test_latePings(self) -> None:
        """
        The simulation reports a violation of C{silent_datacenters_fail_fast} and C{silent_servers_are_avoided} if links
        wait too long before a ping.
        """
        self.patch(silence, "QUIET_SECONDS", 3.0)
        self.assertFinds("silent_datacenters_fail_fast", [RemoteClient], fault="silent_link")
        self.patch(silence, "QUIET_SECONDS", 5.0)  # with 3 s, few requests exceed the limit of this rule
        self.assertFinds("silent_servers_are_avoided", [RemoteClient], fault="silent_server", servers=3)

    def test_unlimitedRenewal(self) -> None:
        """
        The simulation reports a violation of C{cached_tokens_wait_once} if agents wait for a silent primary without a
        limit before they use a cached token.
        """
        self.patch(silence, "QUIET_SECONDS", 60.0)
        self.patch(remote_token_resolver, "RENEWAL_SECONDS", 60.0)
        self.assertFinds("cached_tokens_wait_once", [LocalClient], fault="silent_datacenter", TOKEN_REPLICATION_SHARE=0)

    def test_impatientPings(self) -> None:
        """
        The simulation reports a violation of C{remote_requests_succeed} if links take a slow server for a silent one,
        and requests do not wait for it.
        """
        self.patch(Router, "is_awaited", lambda *_: False)
        with patch.multiple(silence, QUIET_SECONDS=0.1, SLOW_SECONDS=0.1, STALLED_SECONDS=0.1, STALLED_ROUND_TRIPS=0):
            self.assertFinds("remote_requests_succeed", [RemoteClient])

    def test_forgottenSuspicion(self) -> None:
        """
        The simulation reports a violation of C{silent_datacenters_fail_fast} if servers send new calls to a suspected
        server.
        """
        self.patch(Router, "is_suspected", lambda router, server: False)
        self.assertFinds("silent_datacenters_fail_fast", [RemoteClient], fault="silent_link")

    def test_repeatedWrite(self) -> None:
        """
        The simulation reports a violation of C{writes_are_applied_once} if servers send a write to another server when
        the first one is silent.
        """
        on_failure = RemoteRequest.on_failure

        def repeat(request, failure, server):
            request._reads = True
            on_failure(request, failure, server)

        class BusyWriter(RemoteClient):
            """The server must fall silent between a write and its response."""

            pause = 0.05

            async def step(self):
                targets = [dc for dc in others(self._dc) if dc in self._federation.ready]
                await self._write(self._any_agent(), self._rng.choice(targets))

        self.patch(RemoteRequest, "on_failure", repeat)
        self.assertFinds("writes_are_applied_once", [BusyWriter], fault="silent_server", servers=3)

    def test_serialFailover(self) -> None:
        """
        The simulation reports a violation of C{queries_fail_over} if prepared queries wait for each datacenter in turn.
        """
        with patch.multiple(failover_race, HEAD_START_SECONDS=60.0, PREFERENCE_SECONDS=60.0):
            self.assertFinds("queries_fail_over", [FailoverClient], fault="silent_datacenter")

    def test_refusedAddress(self) -> None:
        """
        The simulation reports a violation of C{federation_converges} if servers take a member's new address for a
        conflict.
        """
        self.patch(MoveChecks, "start", lambda checks, known, other, now: False)
        self.assertFinds("federation_converges", [], "new_addresses")

    def test_noDeletions(self) -> None:
        """
        The simulation reports a violation of C{federation_converges} if secondaries keep what a restore has removed
        from the primary.
        """

        differences = Replicator._differences

        def only_changed(replicator, listed, present):
            return [], (yield from differences(replicator, listed, present))[1]

        self.patch(Replicator, "_differences", only_changed)
        self.assertFinds("federation_converges", [], "restore")

    def test_anyPrimary(self) -> None:
        """
        The simulation reports a violation of C{empty_primary_wipes_nothing} and C{trust_domain_is_kept} if secondaries
        replicate from any cluster with the primary's name.
        """

        async def is_known(source, seen):
            return True

        self.patch(VerifiedSource, "_is_known", is_known)
        self.assertFinds("empty_primary_wipes_nothing", [], "empty_primary")
        self.assertFinds("trust_domain_is_kept", [MeshClient], "empty_primary", ACL_SHARE=0.0)

    def test_olderPrimary(self) -> None:
        """
        The simulation reports a violation of C{writes_are_not_undone} if datacenters take each new primary for the
        newer one.
        """
        self.patch(VerifiedSource, "_is_newer", lambda source, seen: True)
        self.assertFinds("writes_are_not_undone", [], changes=1.0)

    def test_forgottenSource(self) -> None:
        """
        The simulation reports a violation of C{last_copies_stay} if a datacenter forgets the cluster from which it has
        keys, when that is no longer the primary.
        """
        self.patch(VerifiedSource, "last_key", lambda source: source.key)
        self.patch(changing_primaries, "STEPS", ("lose",))
        self.assertFinds("last_copies_stay", [], changes=1.0)

    def test_outdatedTokens(self) -> None:
        """
        The simulation reports a violation of C{deleted_tokens_stay_deleted} if a former primary without token
        replication keeps the tokens which its successor deletes.
        """
        self.patch(RemainingTokens, "startService", lambda tokens: None)
        self.patch(changing_primaries, "STEPS", ("promote",))
        self.assertFinds("deleted_tokens_stay_deleted", [], changes=1.0, TOKEN_REPLICATION_SHARE=0.5)

    def test_unsharedTokens(self) -> None:
        """
        The simulation reports a violation of C{last_copies_stay} if a former primary deletes the tokens which its
        successor never had.
        """
        self.patch(VerifiedSource, "shared_until", lambda source: 2**63)
        self.patch(changing_primaries, "STEPS", ("promote",))
        self.assertFinds("last_copies_stay", [], changes=1.0, TOKEN_REPLICATION_SHARE=0)

    def test_undistributedRoot(self) -> None:
        """
        The simulation reports a violation of C{certificates_are_trusted} if a new primary signs with its root before
        the others have it.
        """

        async def is_distributed(authority, root):
            return True

        self.patch(PrimaryAuthority, "_is_distributed", is_distributed)
        self.assertFinds("certificates_are_trusted", [MeshClient] * 3, "promotion")

    def test_noTakeover(self) -> None:
        """
        The simulation reports a violation of C{federation_converges} if a new primary never activates a root of its
        own.
        """

        async def is_distributed(authority, root):
            return False

        self.patch(PrimaryAuthority, "_is_distributed", is_distributed)
        self.assertFinds("federation_converges", [], "promotion")
