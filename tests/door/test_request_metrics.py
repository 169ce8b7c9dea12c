"""The metrics of the door."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.door.guarded import Guarded
from txconsul.api.methods.all_methods import METHODS
from txconsul.metrics.names import METRICS
from txconsul.records.acl.objects import ACLAuthMethod, ACLAuthMethodBatchSetRequest
from txconsul.records.acl.requests import ACLLogoutRequest
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.kv.sessions import SessionSpecificRequest
from txconsul.records.query import Context, QueryOptions


class DoorTests(SynchronousTestCase):
    """Instruments of one door."""

    def setUp(self) -> None:
        """A door in front of a service."""
        self.served = Served()
        web = NodeService(id="web", service="web", tags=("a",))
        self.served.call("Catalog.Register", RegisterRequest(node="n", address="127.0.0.1", service=web))

    def rows(self, part: str) -> dict[str, Any]:
        """Rows by name and labels."""
        rows = self.served.context.metrics.document()[part]
        return {" ".join([row["Name"].removeprefix("consul."), *row["Labels"].values()]): row for row in rows}

    def test_services(self) -> None:
        """Queries are counted by service, by tags, and where nothing was found."""
        for name, tags, connect in (("web", (), False), ("web", ("a",), False), ("web", (), True), ("db", (), False)):
            for kind in ("Catalog", "Health"):
                asked = ServiceSpecificRequest(service_name=name, service_tags=tags, connect=connect)
                self.served.call(f"{kind}.ServiceNodes", asked)
        counters = {name: row["Count"] for name, row in self.rows("Counters").items()}
        for kind in ("catalog", "health"):
            self.assertEqual(counters[f"{kind}.service.query web"], 2)
            self.assertEqual(counters[f"{kind}.service.query-tags web a"], 1)
            self.assertEqual(counters[f"{kind}.service.not-found db"], 1)
            self.assertEqual(counters[f"{kind}.connect.query web"], 1)
            self.assertEqual(counters[f"{kind}.connect.not-found web"], 1)
            self.assertNotIn(f"{kind}.service.not-found web", counters)
        self.assertEqual((counters["rpc.query"], counters["client.rpc"]), (8, 9))

    def test_ingress(self) -> None:
        """Queries for ingress gateways are counted apart."""
        asked = ServiceSpecificRequest(service_name="db", service_tags=("a",), ingress=True)
        for kind in ("Catalog", "Health"):
            self.served.call(f"{kind}.ServiceNodes", asked)
        counters = self.rows("Counters")
        for kind in ("catalog", "health"):
            for name in ("query db", "query-tags db a", "not-found db"):
                self.assertEqual(counters[f"{kind}.ingress.{name}"]["Count"], 1)

    def test_writes(self) -> None:
        """Writes are timed until they are committed."""
        self.served.call("KVS.Apply", KVSRequest(op="set", dir_ent=DirEntry(key=b"a", value=b"b")))
        samples = self.rows("Samples")
        self.assertEqual((samples["catalog.register"]["Count"], samples["kvs.apply"]["Count"]), (1, 1))

    def test_otherMethods(self) -> None:
        """C{Session.Renew} is timed although it writes nothing, and C{Status.Peers} can be called beside it."""
        self.served.call("Session.Renew", SessionSpecificRequest(session="00000000-0000-0000-0000-0000000000ff"))
        self.served.call("Status.Peers", DCSpecificRequest())
        samples = self.rows("Samples")
        self.assertEqual(samples["session.renew"]["Count"], 1)

    def test_waitingMethod(self) -> None:
        """A method that waits is timed until its result is there."""
        served = self.served = Guarded()
        served.write(
            Command.ACL_AUTH_METHOD_SET,
            ACLAuthMethodBatchSetRequest(auth_methods=(ACLAuthMethod(name="m", type="jwt"),)),
        )
        served.token("secret", 2, auth_method="m", local=True)
        committed: Deferred[None] = Deferred()
        self.patch(served.consensus, "propose", lambda data, record: committed)
        done = served.door.call("ACL.Logout", ACLLogoutRequest(token="secret"), Context(token="secret"))
        served.clock.advance(0.25)
        committed.callback(None)
        self.successResultOf(done)
        self.assertEqual(self.rows("Samples")["acl.logout"]["Sum"], 250)

    def test_notCounted(self) -> None:
        """
        A call that stays in the agent is not counted in C{client.rpc}, and a catalog write is not timed as
        C{acl.apply}.
        """
        self.served.call("Operator.UsageHere", METHODS["Operator.UsageHere"].request())
        self.assertEqual(self.rows("Counters")["client.rpc"]["Count"], 1)
        self.assertNotIn("acl.apply", self.rows("Samples"))

    def test_blocking(self) -> None:
        """The count of blocking queries rises with each waiting read, and falls when one is cancelled or times out."""
        server = self.served.context
        request = KeyRequest(key=b"a", options=QueryOptions(min_query_index=99, max_query_time=10**9))
        first, *_ = [self.served.call("KVS.Get", request) for _ in range(3)]
        self.assertEqual(server.blocking, 3)
        first.addErrback(lambda _: None)
        first.cancel()
        self.assertEqual(server.blocking, 2)
        self.served.clock.advance(2.0)
        self.assertEqual(server.blocking, 0)

    def test_described(self) -> None:
        """All metrics of the door are documented."""
        self.test_services()
        self.test_writes()
        for part in ("Counters", "Samples"):
            for row in self.served.context.metrics.document()[part]:
                self.assertIn(row["Name"].removeprefix("consul."), METRICS)
