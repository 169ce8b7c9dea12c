"""Anti-entropy: the catalog gets the agent's services and checks."""

from random import Random
from typing import Any

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.agent.local_agent import NODE, LocalAgent, fields
from txconsul.agent.local import antientropy, catalog_diff
from txconsul.agent.local.antientropy import (
    ADDRESSES_SECONDS,
    INTERVAL_SECONDS,
    RETRY,
    SETTLE_SECONDS,
    AntiEntropy,
    scale,
)
from txconsul.agent.local.catalog_diff import REPAIRS_AT_ONCE, compare, describe, repairs, same_check, same_service
from txconsul.agent.local.local_state import LocalEntries, LocalState
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.basics.steps import finish
from txconsul.door.long_reads import STEP_ROWS
from txconsul.errors import InvalidRequest, NoLeader
from txconsul.records.agent import CheckDefinition, RegisterServiceRequest
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import (
    CheckType,
    NodeService,
    ServiceAddress,
    ServiceConnect,
    ServiceDefinition,
    ServicePort,
)
from txconsul.records.health import CRITICAL, PASSING, SERF_HEALTH, WARNING, HealthCheck
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.system.scheduling.time_slices import TimeSlicer

MINUTE = 60 * 1_000_000_000


def ttl(id: str, **more: Any) -> CheckType:
    """Return a TTL check that stays valid during every test."""
    return CheckType(check_id=id, ttl=10_000 * MINUTE, **more)


class DifferenceTests(SynchronousTestCase):
    """Which differences count."""

    def test_services(self) -> None:
        """
        L{same_service} ignores Raft indexes and the difference between empty and missing values, but not a different
        port or tags.
        """
        one = NodeService(id="web", service="web", tags=(), meta={})
        self.assertTrue(same_service(one, NodeService(id="web", service="web", create_index=4, modify_index=9)))
        self.assertFalse(same_service(one, NodeService(id="web", service="web", port=1)))
        self.assertFalse(same_service(one, NodeService(id="web", service="web", tags=("a",))))

    def test_namedPorts(self) -> None:
        """
        A service with named ports is sent with its default port in C{Port} too. L{same_service} accepts a copy without
        C{Port}, but not one without the named ports.
        """
        ports = (ServicePort(name="http", port=8080, default=True),)
        one = NodeService(id="web", service="web", port=8080, ports=ports)
        self.assertTrue(same_service(one, msgspec.structs.replace(one, port=0)))
        self.assertFalse(same_service(one, msgspec.structs.replace(one, ports=())))
        local = LocalState(0.0, False, Random(1))
        local.add_service(one)
        (repair,) = next(repairs(local, NODE))
        self.assertEqual(repair.request.service, one)
        repair.done(0.0)
        self.assertTrue(local.services["web"].in_sync)

    def test_checks(self) -> None:
        """
        L{same_check} compares the output only with C{with_output}, always compares the status, and ignores the case of
        the node's name.
        """
        one = HealthCheck(node="a", check_id="c", status=PASSING, output="1")
        other = msgspec.structs.replace(one, output="2", node="A")
        self.assertFalse(same_check(one, other, with_output=True))
        self.assertTrue(same_check(one, other, with_output=False))
        self.assertFalse(same_check(one, msgspec.structs.replace(one, status=CRITICAL), with_output=False))

    def test_scale(self) -> None:
        """
        The factor for the interval between comparisons is 1 up to 128 nodes, and grows by 1 with each doubling above
        that.
        """
        self.assertEqual([scale(n) for n in (0, 1, 128, 129, 256, 257, 1024)], [1, 1, 1, 2, 2, 3, 4])


class CompareTests(SynchronousTestCase):
    """The comparison runs in steps, between which the agent continues."""

    def setUp(self) -> None:
        """Create an agent that is synchronized, with more objects than one step compares."""
        self.local = LocalState(0.0, False, Random(1))
        self.services = {f"s{n}": NodeService(id=f"s{n}", service="s") for n in range(3 * STEP_ROWS)}
        for one in self.services.values():
            self.local.add_service(one)

    def test_steps(self) -> None:
        """
        L{compare} takes one step for each C{STEP_ROWS} local services, catalog services and catalog checks. Equal
        services are marked as in sync, and checks that only the catalog has are marked for deletion.
        """
        checks = [HealthCheck(check_id=f"c{n}") for n in range(2 * STEP_ROWS)]
        self.assertEqual(len([*compare(self.local, self.services, checks)]), 3 + 3 + 2)
        self.assertTrue(all(one.in_sync for one in self.local.services.values()))
        self.assertEqual([one.deleted for one in self.local.checks.values()], [True] * len(checks))

    def test_changedMeanwhile(self) -> None:
        """
        Services that are added, changed or removed between two steps of L{compare} are afterwards marked as out of
        sync, and the removed ones as deleted.
        """
        del self.services["s1"]
        steps = compare(self.local, self.services, [])
        next(steps)
        last = f"s{3 * STEP_ROWS - 1}"
        self.local.remove_service("s1")
        self.local.remove_service("s2")
        self.local.add_service(NodeService(id=last, service="s", port=1))
        self.local.add_service(NodeService(id="new", service="new"))
        finish(steps)
        sent = [id for id, one in self.local.services.items() if not one.in_sync]
        self.assertEqual(sent, ["s1", "s2", last, "new"])
        self.assertEqual([id for id, one in self.local.services.items() if one.deleted], ["s1", "s2"])


class RepairTests(SynchronousTestCase):
    """The requests, and which of them run concurrently."""

    def test_batches(self) -> None:
        """
        L{repairs} first yields a single request that registers the node and its own check. The services follow with
        their checks in batches of C{REPAIRS_AT_ONCE}, and skip the update of the node.
        """
        local = LocalState(0.0, False, Random(1))
        for number in range(REPAIRS_AT_ONCE + 2):
            local.add_service(NodeService(id=f"s{number}", service="s"))
        local.add_check(HealthCheck(check_id="own", service_id="s1"))
        local.add_check(HealthCheck(check_id="node"))
        batches = []
        for batch in repairs(local, NODE):
            batches.append([(one.request.service, one.request.checks, one.request.skip_node_update) for one in batch])
            for one in batch:
                one.done(0.0)
        self.assertEqual([len(batch) for batch in batches], [1, REPAIRS_AT_ONCE, 2])
        self.assertEqual([skipped for batch in batches for _, _, skipped in batch], [False] + [True] * 66)
        self.assertEqual([check.check_id for check in batches[1][1][1]], ["own"])
        self.assertEqual([check.check_id for check in batches[0][0][1]], ["node"])
        self.assertEqual(list(repairs(local, NODE)), [])

    def test_manyServices(self) -> None:
        """
        The number of searches through all checks does not depend on the number of services, for new and removed ones.
        """
        walks = []

        class Checks(LocalEntries[Any]):
            """Counts the searches through all checks."""

            def items(self) -> Any:
                walks.append(len(self))
                return super().items()

            def values(self) -> Any:
                walks.append(len(self))
                return super().values()

        counts = []
        for number in (1, 3 * REPAIRS_AT_ONCE):
            local = LocalState(0.0, False, Random(1))
            local.node_in_sync, local.checks = True, Checks(lambda entry: entry.check.service_id)
            for at in range(number):
                local.add_service(NodeService(id=f"s{at}", service="s"))
                local.add_check(HealthCheck(check_id=f"c{at}", service_id=f"s{at}"))
            for gone in (False, True):
                walks.clear()
                asked = [one for batch in repairs(local, NODE) for one in batch if one.done(0.0) is None]
                self.assertEqual(len(asked), number)
                counts.append(len(walks))
                for at in range(0 if gone else number):
                    local.remove_service(f"s{at}")
                    local.remove_check(f"c{at}")
            self.assertEqual((local.services, local.checks), ({}, {}))
        self.assertEqual(counts, [0] * 4)

    def test_comesBack(self) -> None:
        """A service that is registered again before its removal was sent is not removed in the catalog."""
        local = LocalState(0.0, False, Random(1))
        local.node_in_sync = True
        for id in ("first", "web"):
            local.add_service(NodeService(id=id, service="web"))
        local.remove_service("web")
        batches = repairs(local, NODE)
        with_room_for_one = self.patch(catalog_diff, "REPAIRS_AT_ONCE", 1)
        next(batches)
        local.add_service(NodeService(id="web", service="web"))
        self.assertEqual([*batches], [])
        with_room_for_one.restore()
        self.assertEqual([one.request.service.id for batch in repairs(local, NODE) for one in batch], ["first", "web"])

    def test_nodeAlone(self) -> None:
        """For a new agent without services or checks, L{repairs} yields one request, which registers only the node."""
        ((one,),) = repairs(LocalState(0.0, False, Random(1)), NODE)
        self.assertEqual((one.request.service, one.request.checks), (None, None))


class DescribeTests(SynchronousTestCase):
    """The log messages for completed requests."""

    def test_each(self) -> None:
        """
        L{describe} returns the log message for each kind of request: a synced node, service or check, and a
        deregistered service or check.
        """
        web = NodeService(id="web1")
        for request, words in (
            (RegisterRequest(node="n"), "Synced node info"),
            (RegisterRequest(service=web, checks=(HealthCheck(check_id="c"),)), "Synced service: service=web1"),
            (RegisterRequest(check=HealthCheck(check_id="c")), "Synced check: check=c"),
            (DeregisterRequest(service_id="web1"), "Deregistered service: service=web1"),
            (DeregisterRequest(check_id="c"), "Deregistered check: check=c"),
        ):
            self.assertEqual(describe(request), words)


class SyncTests(SynchronousTestCase):
    """The service with its clock."""

    def setUp(self) -> None:
        """Create a running agent."""
        self.agent = LocalAgent()
        self.agent.start()
        self.addCleanup(self.agent.stop)

    def register(self, name: str, *checks: CheckType, **more: Any) -> None:
        """Register a service."""
        definition = ServiceDefinition(name=name, checks=checks or None, **more)
        self.agent.registrations.register_service(definition, "", False)

    def sent_checks(self, since: int) -> list[HealthCheck]:
        """Return the checks in all later proposals."""
        requests = [request for _, request in self.agent.served.consensus.proposed[since:]]
        return [check for one in requests for check in getattr(one, "checks", None) or ()]

    def test_atOnce(self) -> None:
        """A new service and its check reach the catalog without delay, in a single Raft proposal."""
        self.register("web", ttl("beat", status=PASSING), port=80)
        before = len(self.agent.served.consensus.proposed)
        self.agent.clock.advance(0)
        self.assertEqual(len(self.agent.served.consensus.proposed), before + 1)
        self.assertEqual(self.agent.services()["web"].port, 80)
        self.assertEqual(self.agent.checks()["beat"].status, PASSING)

    def test_removed(self) -> None:
        """A deregistered service is removed with its checks, also locally."""
        self.register("web", ttl("beat"))
        self.agent.clock.advance(0)
        self.agent.registrations.deregister_service("web")
        self.agent.clock.advance(0)
        self.assertEqual((self.agent.services(), self.agent.checks()), ({}, {}))
        self.assertEqual((self.agent.local.services, self.agent.local.checks), ({}, {}))

    def test_registeredAgain(self) -> None:
        """An identical registration writes nothing; clients repeat theirs again and again."""
        for _ in range(2):
            self.register("web", ttl("beat"), port=80)
            self.agent.clock.advance(0)
            before = len(self.agent.served.consensus.proposed)
        self.register("web", ttl("beat"), port=80)
        self.agent.clock.advance(0)
        self.assertEqual(len(self.agent.served.consensus.proposed), before)

    def test_outputWaits(self) -> None:
        """
        A check's new output reaches the catalog only after a delay if its status is unchanged, and at once if the
        status changes too.
        """
        self.register("web", ttl("beat", status=PASSING))
        self.agent.clock.advance(0)
        self.agent.registrations.update_check("beat", PASSING, "first")
        self.agent.clock.advance(1)
        self.assertEqual(self.agent.checks()["beat"].output, "")
        self.agent.registrations.update_check("beat", PASSING, "second")
        self.agent.clock.pump([50] * 10)
        self.assertEqual(self.agent.checks()["beat"].output, "second")
        self.agent.registrations.update_check("beat", WARNING, "third")
        self.agent.clock.advance(0)
        self.assertEqual(self.agent.checks()["beat"].output, "third")

    def test_firstResultEarly(self) -> None:
        """
        If a check passes before its registration was sent, the catalog first gets the initial critical status and then
        the result.
        """
        before = len(self.agent.served.consensus.proposed)
        self.register("web", ttl("beat"))
        self.agent.registrations.update_check("beat", PASSING, "well")
        self.agent.clock.advance(0)
        self.agent.clock.advance(0)
        sent = self.sent_checks(before)
        self.assertEqual([(one.status, one.output) for one in sent], [(CRITICAL, ""), (PASSING, "well")])

    def test_alias(self) -> None:
        """An alias check is registered with its result, so that its service is never critical by mistake."""
        before = len(self.agent.served.consensus.proposed)
        self.register("web", CheckType(check_id="same", alias_service="web"))
        self.agent.clock.advance(0)
        self.agent.clock.advance(0)
        self.assertEqual([one.status for one in self.sent_checks(before)], [PASSING])

    def test_firstOutputEarly(self) -> None:
        """
        If a new check gets an output without a change of status before it was sent, only the registration is written at
        once. The output follows later.
        """
        before = len(self.agent.served.consensus.proposed)
        self.register("web", ttl("beat", status=PASSING))
        self.agent.registrations.update_check("beat", PASSING, "well")
        self.agent.clock.advance(0)
        self.agent.clock.advance(1)
        self.assertEqual(len(self.agent.served.consensus.proposed), before + 1)
        self.agent.clock.pump([50] * 10)
        self.assertEqual(self.agent.checks()["beat"].output, "well")

    def test_unreachableMeanwhile(self) -> None:
        """
        A check that changes while there is no leader is sent only once, in its latest state, when a leader is back.
        """
        self.agent.served.consensus.refused = NoLeader()
        self.agent.served.context.status = self.agent.served.context.status._replace(
            is_leader=False, leader_known=False
        )
        self.register("web", ttl("beat"))
        self.agent.registrations.update_check("beat", PASSING, "well")
        self.agent.clock.pump([1] * 60)
        self.agent.served.consensus.refused = None
        before = len(self.agent.served.consensus.proposed)
        self.agent.served.lead()
        self.agent.clock.pump([1] * 31)
        sent = self.sent_checks(before)
        self.assertEqual([(one.status, one.output) for one in sent], [(PASSING, "well")])

    def test_strangers(self) -> None:
        """
        The next comparison removes a service and a check that others have written to the agent's node in the catalog,
        and reverts an edited port. The C{consul} service and the C{serfHealth} check stay.
        """
        self.register("web", port=80)
        self.agent.clock.advance(0)
        stranger = NodeService(id="stranger", service="stranger")
        edited = NodeService(id="web", service="web", port=9999)
        odd = HealthCheck(node="a", check_id="odd", name="odd", status=CRITICAL)
        for more in ({"service": stranger}, {"service": edited}, {"check": odd}):
            self.agent.served.call("Catalog.Register", RegisterRequest(**fields(NODE), **more))
        self.agent.clock.advance(2 * INTERVAL_SECONDS)
        self.assertEqual({id: one.port for id, one in self.agent.services().items()}, {"web": 80})
        self.assertEqual(self.agent.checks(), {})
        found = self.agent.served.store.catalog.node_services("a")[1]
        assert found is not None
        self.assertIn("consul", found[1])
        self.assertIn(SERF_HEALTH, [one.check_id for one in self.agent.served.store.catalog.node_checks("a")[1]])

    def test_nodeGone(self) -> None:
        """A node that was deregistered by someone else is registered again, with all its services."""
        self.register("web", ttl("beat"))
        self.agent.clock.advance(0)
        self.agent.served.call("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node="a"))
        self.agent.clock.advance(2 * INTERVAL_SECONDS)
        self.assertEqual([*self.agent.services()], ["web"])
        self.assertEqual([*self.agent.checks()], ["beat"])

    def test_overriddenTags(self) -> None:
        """
        If a service's tags are changed in the catalog, the agent adopts them with C{enable_tag_override}, and otherwise
        restores its own.
        """
        for name, allowed in (("free", True), ("bound", False)):
            self.register(name, tags=("old",), enable_tag_override=allowed)
            self.agent.clock.advance(0)
            edited = NodeService(id=name, service=name, tags=("new",), enable_tag_override=allowed)
            self.agent.served.call("Catalog.Register", RegisterRequest(**fields(NODE), service=edited))
        self.agent.clock.advance(2 * INTERVAL_SECONDS)
        self.assertEqual(self.agent.services()["free"].tags, ("new",))
        self.assertEqual(self.agent.registrations.services()["free"].tags, ("new",))
        self.assertEqual(self.agent.services()["bound"].tags, ("old",))

    def test_virtualAddress(self) -> None:
        """
        The agent fetches a new mesh service's virtual address from the catalog with one extra query. Registering the
        service again writes nothing and keeps that address.
        """
        entry = SystemMetadataEntry(key="virtual-ips", value="true")
        request = SystemMetadataRequest(datacenter="dc1", op="upsert", entry=entry)
        self.agent.served.call("SystemMetadata.Apply", request)
        self.register("web", port=80, connect=ServiceConnect(native=True))
        self.agent.clock.advance(0)
        asked = self.agent.served.door.asked
        before = asked["Catalog.NodeServiceList"]
        self.agent.clock.pump([ADDRESSES_SECONDS / 4] * 40)
        found = self.agent.registrations.services()["web"].tagged_addresses or {}
        self.assertEqual(found["consul-virtual"], ServiceAddress(address="240.0.0.1", port=80))
        self.assertEqual(asked["Catalog.NodeServiceList"], before + 1)
        # Nomad repeats such a registration every 30 seconds. This writes nothing.
        written = len(self.agent.served.consensus.proposed)
        self.register("web", port=80, connect=ServiceConnect(native=True))
        self.agent.clock.advance(ADDRESSES_SECONDS)
        self.assertEqual(len(self.agent.served.consensus.proposed), written)
        self.assertEqual(self.agent.registrations.services()["web"].tagged_addresses, found)

    def test_triedAgain(self) -> None:
        """A registration that the servers refuse is retried, and reaches the catalog once they accept it."""
        self.agent.served.consensus.refused = InvalidRequest("not now")
        self.register("web")
        self.agent.clock.pump([0.5] * 20)
        self.assertEqual(self.agent.services(), {})
        self.agent.served.consensus.refused = None
        self.agent.clock.pump([1] * 31)
        self.assertEqual([*self.agent.services()], ["web"])

    def test_oneIsRefused(self) -> None:
        """A refused registration does not delay the others."""
        self.agent.local.add_service(NodeService(id="bad", service="bad", address="0.0.0.0"))
        self.agent.clock.pump([1] * 100)
        self.register("web")
        self.agent.clock.advance(0)
        self.assertEqual([*self.agent.services()], ["web"])

    def test_addressBesideRefused(self) -> None:
        """A refused registration does not delay the comparison that fetches another service's virtual address."""
        self.agent.local.add_service(NodeService(id="bad", service="bad", address="0.0.0.0"))
        self.agent.clock.pump([1] * 100)
        compared = []
        self.patch(antientropy, "compare", lambda *arguments: compared.append(1) or compare(*arguments))
        for count, id in enumerate("abc", 1):
            self.agent.local.add_service(NodeService(id=id, service=id, port=80, connect=ServiceConnect(native=True)))
            self.agent.clock.pump([0, ADDRESSES_SECONDS, 0])
            self.assertEqual(len(compared), count)

    def test_noLeader(self) -> None:
        """A service that is registered while there is no leader reaches the catalog once there is one."""
        self.agent.served.consensus.refused = NoLeader()
        self.agent.served.context.status = self.agent.served.context.status._replace(
            is_leader=False, leader_known=False
        )
        self.register("web")
        self.agent.clock.pump([1] * 60)
        self.agent.served.consensus.refused = None
        self.agent.served.lead()
        self.agent.clock.pump([1] * 31)
        self.assertEqual([*self.agent.services()], ["web"])

    def test_anyError(self) -> None:
        """
        Anti-entropy still syncs a new service after a round in which counting the nodes raised an unexpected exception.
        """
        agent = self.agent
        sizes = iter([RuntimeError("no pool"), 1, 1, 1])

        def nodes() -> int:
            size = next(sizes)
            if isinstance(size, Exception):
                raise size
            return size

        agent.entropy.stopService()
        agent.entropy = AntiEntropy(agent.local, agent.served.door, NODE, agent.clock, Random(1), nodes)
        agent.entropy.startService()
        agent.clock.advance(0)
        self.register("web")
        agent.clock.advance(2 * RETRY.first)
        self.assertEqual([*agent.services()], ["web"])

    def test_settled(self) -> None:
        """
        A registration is answered when its write to the catalog is done, or after C{SETTLE_SECONDS} if that write
        hangs.
        """
        self.agent.clock.advance(0)
        self.assertIsNone(self.agent.entropy.when_synced())
        for answered in (True, False):
            under_way: Deferred[None] = Deferred()
            self.patch(self.agent.served.consensus, "propose", lambda data, record, answer=under_way: answer)
            definition = ServiceDefinition(name=f"web{answered}")
            waiting = self.agent.served.call("Agent.RegisterService", RegisterServiceRequest(definition=definition))
            self.agent.clock.advance(0)
            self.assertIn(definition.name, self.agent.registrations.services())
            self.assertNoResult(waiting)
            if answered:
                under_way.callback(None)
            else:
                self.agent.clock.advance(SETTLE_SECONDS)
            self.successResultOf(waiting)

    def test_settledNextTime(self) -> None:
        """
        A registration that arrives while an earlier one is being written is answered only when its own write is done.
        """
        sent: list[Deferred[None]] = []
        self.patch(self.agent.served.consensus, "propose", lambda data, record: sent.append(Deferred()) or sent[-1])
        waiting = []
        for name in ("one", "two"):
            request = RegisterServiceRequest(definition=ServiceDefinition(name=name))
            waiting.append(self.agent.served.call("Agent.RegisterService", request))
            self.agent.clock.advance(0)
        sent[0].callback(None)
        self.agent.clock.advance(0)
        self.successResultOf(waiting[0])
        self.assertNoResult(waiting[1])
        sent[1].callback(None)
        self.successResultOf(waiting[1])

    def test_changedMeanwhile(self) -> None:
        """A check that changes while it is being sent is sent again."""
        self.register("web", ttl("beat", status=PASSING))
        self.agent.served.consensus.refused = NoLeader()
        self.agent.clock.advance(0)
        self.agent.registrations.update_check("beat", CRITICAL, "late")
        self.agent.served.consensus.refused = None
        self.agent.served.lead()
        self.agent.clock.pump([1] * 31)
        self.assertEqual(self.agent.checks()["beat"].status, CRITICAL)

    def test_stoppedComparing(self) -> None:
        """Stopping anti-entropy ends a comparison that is spread over several turns of the reactor."""
        agent = self.agent
        agent.entropy._slices = TimeSlicer(agent.clock, 0.0, 0.001)
        for number in range(3 * STEP_ROWS):
            agent.local.add_service(NodeService(id=f"s{number}", service="s"))
        agent.clock.advance(0)
        agent.entropy.compare_soon()
        agent.clock.advance(0)
        before = len(agent.clock.getDelayedCalls())
        agent.entropy.stopService()
        self.assertLess(len(agent.clock.getDelayedCalls()), before)
        agent.clock.pump([0.001] * 20)
        self.assertEqual(agent.entropy._round, None)

    def test_stopped(self) -> None:
        """A stopped service sends no more requests."""
        self.agent.entropy.stopService()
        before = dict(self.agent.served.door.asked)
        self.register("web")
        self.agent.clock.pump([10] * 20)
        self.assertEqual(self.agent.served.door.asked, before)


NAMES = st.sampled_from(["web", "db", "mail"])
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("register"), NAMES, st.integers(1, 3), st.sets(st.sampled_from("xyz"), max_size=2)),
        st.tuples(st.just("deregister"), NAMES),
        st.tuples(st.just("check"), st.sampled_from(["n1", "n2"]), st.sampled_from(["", "web", "db"])),
        st.tuples(st.just("uncheck"), st.sampled_from(["n1", "n2", "web-x", "db-y"])),
        st.tuples(st.just("say"), st.sampled_from(["n1", "web-x", "db-y"]), st.sampled_from([PASSING, CRITICAL])),
        st.tuples(st.just("edit"), NAMES, st.integers(4, 6)),
        st.tuples(st.just("stranger"), NAMES),
        st.tuples(st.just("wait"), st.sampled_from([0, 1, 200])),
        st.tuples(st.just("fail"), st.booleans()),
    ),
    max_size=25,
)


class Model:
    """A simple model of an agent: services with their ports, checks with their services and statuses."""

    def __init__(self) -> None:
        self.services: dict[str, int] = {}
        self.checks: dict[str, tuple[str, str]] = {}

    def register(self, name: str, port: int, checks: set[str]) -> None:
        """Register a service; known checks keep their status."""
        self.services[name] = port
        for one in checks:
            id = f"{name}-{one}"
            self.checks[id] = (name, self.checks.get(id, ("", CRITICAL))[1])

    def deregister(self, name: str) -> None:
        """Remove a service with its checks."""
        if self.services.pop(name, None) is not None:
            self.checks = {id: one for id, one in self.checks.items() if one[0] != name}

    def check(self, id: str, service: str) -> None:
        """Register a check; a known one keeps its status."""
        if not service or service in self.services:
            self.checks[id] = (service, self.checks.get(id, ("", CRITICAL))[1])

    def update(self, id: str, status: str) -> None:
        """Set the status of a check."""
        if id in self.checks:
            self.checks[id] = (self.checks[id][0], status)


class ConvergenceTests(SynchronousTestCase):
    """After any events, the catalog has the agent's data in the end."""

    @settings(max_examples=tries(6))
    @given(STEPS)
    def test_model(self, steps: list[Any]) -> None:
        """
        After any sequence of registrations, foreign writes and failures, the catalog and the agent end with the
        services and checks of a simple model. No further writes follow, and a stop leaves no delayed call.
        """
        agent, model = LocalAgent(), Model()
        agent.start()
        for step in steps:
            self.do(agent, model, *step)
        agent.served.consensus.refused = None
        agent.clock.pump([10] * 60)
        self.assertEqual({id: one.port for id, one in agent.services().items()}, model.services)
        self.assertEqual({id: (one.service_id, one.status) for id, one in agent.checks().items()}, model.checks)
        self.assertEqual({*agent.local.services}, {*model.services})
        self.assertEqual({*agent.local.checks}, {*model.checks})
        settled = len(agent.served.consensus.proposed)
        agent.clock.pump([60] * 4)
        self.assertEqual(len(agent.served.consensus.proposed), settled, "it does not come to rest")
        agent.stop()
        self.assertEqual(agent.clock.getDelayedCalls(), [])

    def do(self, agent: LocalAgent, model: Model, what: str, *args: Any) -> None:
        """Do one step, for both."""
        agent.served.clock.advance(0)
        own = agent.registrations
        if what == "register":
            name, port, marks = args
            checks = tuple([ttl(f"{name}-{mark}") for mark in sorted(marks)])
            own.register_service(ServiceDefinition(name=name, port=port, checks=checks), "", False)
            model.register(name, port, marks)
        elif what == "deregister":
            if args[0] in model.services:
                own.deregister_service(args[0])
            model.deregister(args[0])
        elif what == "check":
            if not args[1] or args[1] in model.services:
                own.register_check(CheckDefinition(name=args[0], service_id=args[1], ttl=10_000 * MINUTE), "")
            model.check(*args)
        elif what == "uncheck":
            if model.checks.pop(args[0], None) is not None:
                own.deregister_check(args[0])
        elif what == "say":
            if args[0] in model.checks:
                own.update_check(args[0], args[1], "said")
            model.update(*args)
        elif what == "wait":
            agent.clock.advance(args[0])
        elif what == "fail":
            agent.served.consensus.refused = NoLeader() if args[0] else None
        elif agent.served.consensus.refused is None:
            name, port = (args[0], args[1]) if what == "edit" else (f"stranger-{args[0]}", 1)
            edited = NodeService(id=name, service=name, port=port)
            agent.served.call("Catalog.Register", RegisterRequest(**fields(NODE), service=edited))


class TokenTests(SynchronousTestCase):
    """The tokens of the requests."""

    def test_eachItsOwn(self) -> None:
        """
        The node is registered first, with the agent token. A service uses its own token, or else the token for
        configuration files if it comes from one, or else the default token.
        """
        local = LocalState(0.0, False, Random(1))
        local.add_service(NodeService(id="own", service="own"), "mine")
        local.add_service(NodeService(id="file", service="file"), configured=True)
        local.add_service(NodeService(id="api", service="api"))
        tokens = AgentTokens({"agent": "a", "default": "d", "config_file_service_registration": "f"})
        sent = []
        for batch in repairs(local, RegisterRequest(datacenter="dc1", node="n"), tokens):
            for one in batch:
                service = one.request.service if isinstance(one.request, RegisterRequest) else None
                sent.append((service and service.id, one.token))
                one.done(0.0)
        self.assertEqual(sent, [(None, "a"), ("own", "mine"), ("file", "f"), ("api", "d")])
