"""The leader splits the removal of many rows into several log entries."""

from typing import Any
from uuid import UUID

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from txconsul.api.methods.catalog import large_removals
from txconsul.errors import InvalidRequest, LeadershipLost
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import ServiceCheck, Session, SessionRequest

COUNT = 30
ROWS_MAX = 8


def registration(
    node: str, check_id: str, status: str = "passing", service_id: str = "", **fields: Any
) -> RegisterRequest:
    """The registration of a check."""
    check = HealthCheck(node=node, check_id=check_id, status=status, service_id=service_id)
    fields = {"id": str(UUID(int=len(node))), **fields}
    return RegisterRequest(datacenter="dc1", node=node, address="10.0.0.1", check=check, **fields)


def crowded() -> Served:
    """Two nodes with many services, checks, and sessions that hold a key each and depend on two checks."""
    served = Served()
    for node in ("Big", "other"):
        served.call("Catalog.Register", registration(node, "serfHealth"))
        for number in range(COUNT):
            service = NodeService(id=f"Web{number}", service="web")
            served.call("Catalog.Register", registration(node, f"Web{number}", "passing", service.id, service=service))
            served.call("Catalog.Register", registration(node, f"Own{number}"))
            session = Session(
                node=node,
                node_checks=("serfHealth",),
                service_checks=(ServiceCheck(id="Web0"),),
                behavior=("release", "delete")[number % 2],
            )
            ids: list[str] = []
            created = served.call("Session.Apply", SessionRequest(datacenter="dc1", op="create", session=session))
            created.addCallback(ids.append)
            entry = DirEntry(key=f"{node}/{number}".encode(), session=ids[0])
            served.call("KVS.Apply", KVSRequest(datacenter="dc1", op="lock", dir_ent=entry))
    return served


def content(served: Served) -> dict[Any, Any]:
    """The rows that a removal may change, without their indexes."""
    tables = served.store.tables
    return {
        **{("node", key): None for key in tables.nodes.rows},
        **{("service", key): None for key in tables.services.rows},
        **{("check", key): check.status for key, check in tables.checks.rows.items()},
        **{("session", key): None for key in tables.sessions.rows},
        **{("key", key): entry.session for key, entry in tables.kv.rows.items()},
    }


@slow
class LargeRemovalTests(SynchronousTestCase):
    """With small limits."""

    def setUp(self) -> None:
        self.served = crowded()
        self.served.consensus.proposed.clear()

    def call(self, request: RegisterRequest | DeregisterRequest) -> Deferred[Any]:
        """Send a request with the small limits."""
        self.patch(large_removals, "ROWS_MAX", ROWS_MAX)
        self.patch(large_removals, "BATCH_COMMANDS", 4)
        method = "Catalog.Register" if isinstance(request, RegisterRequest) else "Catalog.Deregister"
        return maybeDeferred(self.served.call, method, request)

    def verify_split(self, method: str, request: Any) -> None:
        """The result is that of one entry, and no entry removes many rows."""
        whole = crowded()
        whole.consensus.proposed.clear()
        self.successResultOf(whole.call(method, request))
        self.assertEqual(len(whole.consensus.proposed), 1)
        tables, propose, removed = self.served.store.tables, self.served.consensus.propose, []

        def counting(data: bytes, record: object) -> Deferred[Any]:
            before = len(tables.services) + len(tables.checks) + len(tables.sessions)
            result = propose(data, record)
            removed.append(before - len(tables.services) - len(tables.checks) - len(tables.sessions))
            return result

        self.patch(self.served.consensus, "propose", counting)
        self.successResultOf(self.call(request))
        self.assertEqual(content(self.served), content(whole))
        self.assertGreaterEqual(sum(removed), COUNT)
        self.assertLessEqual(max(removed), ROWS_MAX + 2)

    def test_node(self) -> None:
        """
        Deregistering a node with many services, checks and sessions is split into small log entries, with the same
        result as one entry.
        """
        self.verify_split("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node="Big"))

    def test_service(self) -> None:
        """
        Deregistering a service whose check has many sessions is split into small log entries, with the same result as
        one entry.
        """
        self.verify_split("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node="Big", service_id="Web0"))

    def test_check(self) -> None:
        """
        Deregistering a check with many sessions is split into small log entries, with the same result as one entry.
        """
        self.verify_split("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node="Big", check_id="serfHealth"))

    def test_failure(self) -> None:
        """The failure of a check with many sessions is split into several commands."""
        self.verify_split("Catalog.Register", registration("Big", "serfHealth", "critical"))

    def test_notSplit(self) -> None:
        """
        Writes that end none of a node's many sessions, such as a warning or the removal of an unused check, are one log
        entry each.
        """
        for request in (
            registration("Big", "serfHealth", "warning"),
            registration("Big", "Own0", "critical"),
            DeregisterRequest(datacenter="dc1", node="Big", service_id="Web1"),
            DeregisterRequest(datacenter="dc1", node="Big", check_id="Own1"),
        ):
            self.successResultOf(self.call(request))
        self.assertEqual((len(self.served.consensus.proposed), len(self.served.store.tables.sessions)), (4, 2 * COUNT))

    def test_refused(self) -> None:
        """A registration that the state refuses ends no session."""
        before = content(self.served)
        self.failureResultOf(
            self.call(registration("Big", "serfHealth", "critical", id=str(UUID(int=99)))), InvalidRequest
        )
        self.assertEqual(content(self.served), before)

    def test_failedPart(self) -> None:
        """If a log entry of a split removal cannot be proposed, the caller gets that error."""
        self.served.consensus.refused = LeadershipLost()
        self.failureResultOf(self.call(DeregisterRequest(datacenter="dc1", node="Big")), LeadershipLost)

    def test_cancelled(self) -> None:
        """The removal is completed if the caller disconnects."""
        propose, commit = self.served.consensus.propose, Deferred[None]()

        def delayed(data: bytes, record: object) -> Deferred[Any]:
            proposal: Deferred[Any] = Deferred()
            commit.addCallback(lambda _: proposal.callback(None))
            return proposal.addCallback(lambda _: propose(data, record))

        patch = self.patch(self.served.consensus, "propose", delayed)
        removal = self.call(DeregisterRequest(datacenter="dc1", node="Big"))
        removal.cancel()
        self.failureResultOf(removal, CancelledError)
        patch.restore()
        commit.callback(None)
        self.assertEqual([*self.served.store.tables.nodes.rows], ["other"])
