"""Writes that are prepared in steps or repeated, and writes whose caller cancels."""

from twisted.internet.defer import CancelledError, Deferred, fail, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.errors import InvalidRequest, NoLeader
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService, ServiceAddress
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.query import Relayed
from txconsul.system.scheduling.time_slices import TimeSlicer

PUT = KVSRequest(op="set", dir_ent=DirEntry(key=b"a", value=b"1"))


class StepsTests(SynchronousTestCase):
    """Writes that are prepared in steps."""

    def test_committed(self) -> None:
        """A write is committed at once if one slice is enough, and otherwise after its last step."""
        for slice_seconds, proposed_at_once in ((1.0, 1), (0.0, 0)):
            served = Served()
            served.context.slices = TimeSlicer(served.clock, slice_seconds)
            done = served.call("ConfigEntry.Apply", ConfigEntryRequest(entry=ServiceConfigEntry(name="web")))
            self.assertEqual(len(served.consensus.proposed), proposed_at_once)
            served.clock.advance(0)
            self.assertIs(self.successResultOf(done), True)
            self.assertIsNotNone(served.store.config_entries.get(ServiceConfigEntry.KIND, "web"))

    def test_sameTurn(self) -> None:
        """When two writes of an equal config entry run in steps at the same time, only one is proposed to the log."""
        served = Served()
        served.context.slices = TimeSlicer(served.clock, 0.0)
        for _ in range(2):
            served.call("ConfigEntry.Apply", ConfigEntryRequest(entry=ServiceConfigEntry(name="web")))
        served.clock.advance(0)
        self.assertEqual(len(served.consensus.proposed), 1)


class IntegerTests(SynchronousTestCase):
    """Integers and times in writes by RPC. A server that runs Consul crashes at one that does not fit its type."""

    def test_ranges(self) -> None:
        """
        A write with an integer outside its field's 64-bit range is refused; one with the largest valid value is
        proposed.
        """
        served = Served()

        def put(flags: int) -> object:
            request = KVSRequest(op="set", dir_ent=DirEntry(key=b"a", flags=flags))
            return served.door.call("KVS.Apply", request, Relayed())

        def register(port: int) -> object:
            service = NodeService(service="web", tagged_addresses={"a": ServiceAddress(port=port)})
            request = RegisterRequest(node="n", address="10.0.0.1", service=service)
            return served.door.call("Catalog.Register", request, Relayed())

        for write, valid, invalid in ((put, 2**64 - 1, -1), (register, 2**63 - 1, 2**63)):
            self.failureResultOf(maybeDeferred(write, invalid), InvalidRequest)
            self.successResultOf(maybeDeferred(write, valid))
        self.assertEqual(len(served.consensus.proposed), 2)

    def test_times(self) -> None:
        """A write is proposed only if its times are well-formed."""
        served = Served()

        def write(time: bytes) -> object:
            request = FederationStateRequest(op="upsert", state=FederationState(datacenter="dc2", updated_at=time))
            return served.door.call("FederationState.Apply", request, Relayed())

        for invalid in (b"", b"abc", bytes(15)):
            self.failureResultOf(maybeDeferred(write, invalid), InvalidRequest)
        self.successResultOf(maybeDeferred(write, pack_time(1)))

    def test_deletedEntry(self) -> None:
        """
        The deletion of a config entry is proposed even if the entry in the request has an integer that is out of range.
        """
        served = Served()
        for method, limit in (("ConfigEntry.Apply", 1), ("ConfigEntry.Delete", 2**63)):
            request = ConfigEntryRequest(entry=ServiceConfigEntry(name="web", max_inbound_connections=limit))
            self.successResultOf(maybeDeferred(served.door.call, method, request, Relayed()))
        self.assertEqual(len(served.consensus.proposed), 2)


class TransferTests(SynchronousTestCase):
    """Writes that a leader refuses while it tries to transfer its leadership."""

    def test_sameLeader(self) -> None:
        """A write that was refused during a leadership transfer is repeated although the leader does not change."""
        served = Served()
        patcher = self.patch(served.consensus, "propose", lambda data, record: fail(NoLeader()))
        done = served.call("KVS.Apply", PUT)
        patcher.restore()
        served.clock.advance(1)
        self.successResultOf(done)
        self.assertEqual(len(served.consensus.proposed), 1)


class CancelTests(SynchronousTestCase):
    """See L{txconsul.door.writes}."""

    def setUp(self) -> None:
        self.served = Served()

    def delay_proposal(self) -> Deferred[object]:
        """The next proposal gets the result of the returned Deferred."""
        outcome: Deferred[object] = Deferred()
        self.patcher = self.patch(self.served.consensus, "propose", lambda data, record: outcome)
        return outcome

    def test_sessionStillExpires(self) -> None:
        """A session that is created after its client has left gets its TTL timer."""
        self.served.call("Catalog.Register", RegisterRequest(node="n", address="10.0.0.1"))
        renewed: list[Session] = []
        self.patch(self.served.door.context.leader.timers, "renew", renewed.append)
        outcome = self.delay_proposal()
        done = self.served.call("Session.Apply", SessionRequest(op="create", session=Session(node="n", ttl="30s")))
        done.cancel()
        self.failureResultOf(done, CancelledError)
        outcome.callback("id")
        self.assertEqual([session.id for session in renewed], ["id"])

    def test_notRepeated(self) -> None:
        """A write that was not proposed is not repeated, whether the caller cancels before that is known or after."""
        for cancels_first in (True, False):
            outcome = self.delay_proposal()
            done = self.served.call("KVS.Apply", PUT)
            if cancels_first:
                done.cancel()
            outcome.errback(NoLeader())
            done.cancel()
            self.failureResultOf(done, CancelledError)
            self.patcher.restore()
            self.served.lead()
            self.assertEqual(self.served.consensus.proposed, [])
