"""Simulated clusters of whole agents with faults, and planted errors that they must find."""

from typing import Any
from unittest.mock import patch

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from simulation import agents, agents_faults, agents_workloads
from simulation.agents import AgentsWorld
from simulation.agents_workloads import Registers
from simulation.seeds import simulate
from tests import new_seeds, planted_error, slow, tries
from tests.simulation.planted_errors import PlantedErrorCase
from txconsul.agent.local.antientropy import AntiEntropy
from txconsul.door.server_context import Term
from txconsul.leader.kv.session_ttl import SessionTTL
from txconsul.raft.core import RaftCore
from txconsul.raft.runner.read_indexes import ReadIndexes
from txconsul.records.txn import TxnRequest
from txconsul.state.history.recorder import ChangeHistory
from txconsul.state.kv_events import publisher as kv_event_publisher
from txconsul.state.kv_events.changes import events_of
from txconsul.storage.memory import MemoryLogStore


@slow
class AgentsTests(SynchronousTestCase):
    """No invariant is violated in any cluster."""

    def test_sameSeedSameTranscript(self) -> None:
        """The same seed gives the same run, up to the last response, with either transport."""
        for seed, tls_share in ((4, 1.0), (3, 0.0))[: tries(2)]:
            self.patch(agents, "TLS_SHARE", tls_share)
            hashes = []
            for _ in range(2):
                world = AgentsWorld(seed)
                world.run()
                hashes.append((world.transcript.hash, world.transcript.count))
            self.assertEqual(hashes[0], hashes[1])
            self.assertGreater(hashes[0][1], 200)

    def test_seeds(self) -> None:
        """Simulated clusters of whole agents violate no invariant under random faults."""
        for seed in new_seeds(10, sample=1):
            report = simulate(seed, kind="agents")
            if report is not None:
                self.fail("\n" + report)

    def test_history(self) -> None:
        """Under random faults, each acknowledged change has one row without a secret, equal at all servers."""
        self.patch(agents, "CHANGING_SHARE", 1.0)
        self.patch(agents, "ACL_SHARE", 1.0)
        for seed in new_seeds(4):
            report = simulate(seed, 3, kind="agents")
            if report is not None:
                self.fail("\n" + report)


@planted_error
class MistakeTests(PlantedErrorCase):
    """Planted errors are found. Any change of the agents may change which seed finds one."""

    def found(self, tried: range, servers: int = 1) -> str:
        """Return the report of the first failed seed."""
        for seed in tried:
            report = simulate(seed, servers, kind="agents")
            if report is not None:
                return report
        raise self.failureException("nothing was found")

    def test_lostWrites(self) -> None:
        """
        The simulation reports a history that is not linearizable if a disk confirms a sync too early, and gives the
        command to repeat the run.
        """

        def sync(store: Any) -> Deferred[int]:
            return succeed(store.last)

        self.patch(agents_workloads, "no_response_from_before", lambda *_: None)  # it would notice the loss first
        self.patch(agents, "CHANGING_SHARE", 0.0)  # and so would this client
        with patch.object(MemoryLogStore, "sync", sync), patch.multiple(agents, EXPIRING_SHARE=0.0, RENEWING_SHARE=0.0):
            report = self.found(range(40))
        self.assertIn("histories_are_linearizable", report)
        self.assertIn("again:   python -m simulation agents --seed", report)

    def test_oldAnswers(self) -> None:
        """The simulation reports a violation for the registers if reads return their previous result."""
        kept: dict[str, Any] = {}
        honest = Registers.model_state

        def late(client: Any, rows: list[Any]) -> Any:
            key = rows[0]["Key"] if rows else ""
            before, kept[key] = kept.get(key), rows
            return honest(client, before or rows)

        with patch.object(Registers, "model_state", late):
            self.assertIn("registers: r", self.found(range(40)))

    def test_skippedReadIndex(self) -> None:
        """
        The simulation reports a history that is not linearizable if read replicas, or followers with C{follower_reads},
        read without a read index.
        """
        for replicas, followers in ((1.0, 0.0), (0.0, 1.0)):
            with (
                patch.multiple(agents, REPLICA_SHARE=replicas, FOLLOWER_READS_SHARE=followers),
                patch.object(ReadIndexes, "wait", lambda indexes, consistent: succeed(True)),
            ):
                reports = (simulate(seed, 3, kind="agents") or "" for seed in range(40))
                self.assertTrue(any("histories_are_linearizable" in report for report in reports))

    def test_answersTooSoon(self) -> None:
        """
        The simulation reports a violation of C{no_response_from_before} if servers return their own state as soon as
        they have a leader.
        """
        with patch.object(RaftCore, "has_caught_up", lambda core: bool(core.leader)):
            self.assertIn("no_response_from_before", self.found(range(1001, 1040), servers=3))

    def test_untrueCatalog(self) -> None:
        """
        The simulation reports that a client never sees the right state if agents never compare their services with the
        catalog.
        """

        async def compare(syncing: AntiEntropy) -> None:
            """The catalog is assumed to be correct."""

        with patch.object(AntiEntropy, "_compare_with_catalog", compare):
            self.assertIn("running0 does not see everything right in 180.0 s", self.found(range(55, 400)))

    def test_lostEvents(self) -> None:
        """The simulation reports a violation of C{events_are_complete} if servers keep no events of transactions."""

        def some(index: int, changes: Any, record: object, former: Any) -> Any:
            return [] if isinstance(record, TxnRequest) else events_of(index, changes, record, former)

        with patch.object(agents, "FOLLOWED_SHARE", 1.0), patch.object(kv_event_publisher, "events_of", some):
            self.assertIn("events_are_complete", self.found(range(40)))

    def test_lostHistory(self) -> None:
        """The simulation reports a violation of C{changes_have_one_row} if a snapshot's rows are not loaded."""
        merged_with = ChangeHistory.merged_with
        with (
            patch.object(agents, "CHANGING_SHARE", 1.0),
            patch.object(ChangeHistory, "merged_with", lambda history, fields, store: merged_with(history, (), store)),
        ):
            self.assertIn("changes_have_one_row", self.found(range(40)))

    def test_forwardedExpiry(self) -> None:
        """
        The simulation reports a violation of C{renewed_sessions_stay} if a frozen leader's expiries of sessions reach
        its successor.
        """

        self.patch(Term, "call", lambda term, *call: term._server.ask(*call))
        self.patch(agents, "RENEWING_SHARE", 1.0)
        self.patch(agents_faults, "FAULTS", {"pause_leader": ""})
        self.assertIn("renewed_sessions_stay", self.found(range(40), servers=3))

    def test_renewalDuringExpiry(self) -> None:
        """
        The simulation reports a violation of C{renewed_sessions_stay} if a leader acknowledges a renewal when it has
        proposed the end of the session.
        """
        self.patch(SessionTTL, "is_expiring", lambda timers, id: False)
        self.patch(agents, "RENEWING_SHARE", 1.0)
        self.assertIn("renewed_sessions_stay", self.found(range(40)))

    def test_silence(self) -> None:
        """The simulation reports a violation of C{alive_after_healing} if agents are never restarted."""

        def forget(world: AgentsWorld, agent: Any = None) -> None:
            """The agent is never restarted."""

        with patch.multiple(AgentsWorld, _restart=forget, _restart_lost=forget):
            self.assertIn("not well in 180.0 s (alive_after_healing)", self.found(range(40)))
