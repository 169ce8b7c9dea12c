"""DiscoveryChain: its answers, and the changes that answer its blocking queries."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.mesh.ca import ConnectDisabled
from txconsul.door.dispatcher import Door
from txconsul.door.method_registry import disable_feature
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.state.commands import encode_command


class DiscoveryChainTests(SynchronousTestCase):
    """Through the door."""

    def setUp(self) -> None:
        self.served = Served()
        self.write(Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id="1234")))

    def write(self, command: Command, record: Any) -> None:
        """Commit a command."""
        self.successResultOf(self.served.consensus.propose(encode_command(command, record), record))

    def put(self, kind: str, name: str, **said: Any) -> None:
        """Write an entry."""
        entry = entry_from({"Kind": kind, "Name": name, **said}).normalize()
        self.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))

    def ask(self, name: str, min_index: int = 0) -> Any:
        """Ask for a chain."""
        options = QueryOptions(min_query_index=min_index)
        request = DiscoveryChainRequest(datacenter="dc1", name=name, options=options)
        return self.served.call("DiscoveryChain.Get", request)

    def test_wakes(self) -> None:
        """
        A blocking query is answered after changes of the chain's config entries, also of new ones, and of no others.
        """
        self.put("service-resolver", "old", Redirect={"Service": "web"})
        first: ReadResponse = self.ask("old")
        self.assertEqual([*first.value[0].targets], ["web.default.default.dc1"])
        waiting: Deferred[ReadResponse] = self.ask("old", first.index)
        self.put("service-defaults", "other", Protocol="http")
        self.assertNoResult(waiting)
        self.put("service-resolver", "web", Redirect={"Service": "new"})
        second = self.successResultOf(waiting)
        self.assertEqual([*second.value[0].targets], ["new.default.default.dc1"])
        waiting = self.ask("old", second.index)
        self.put("service-defaults", "new", ExternalSNI="new.example")
        self.assertTrue(self.successResultOf(waiting).value[0].targets["new.default.default.dc1"].external)

    def test_kept(self) -> None:
        """
        A discovery chain stays cached when an unrelated config entry is written, and is compiled again with the new
        trust domain when the CA's cluster ID changes.
        """
        first = self.ask("web")
        self.put("service-defaults", "other")
        again = self.ask("web")
        self.assertIs(first.view, again.view)
        self.assertGreater(again.index, first.index)
        self.write(Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id="5678")))
        name = self.ask("web").value[0].targets["web.default.default.dc1"].sni
        self.assertEqual(name, "web.default.dc1.internal.5678.consul")

    def test_refused(self) -> None:
        """A request for a discovery chain is refused without a service name, and when the service mesh is disabled."""
        self.assertRaises(InvalidRequest, self.ask, "")
        door = Door(self.served.context, disable_feature(METHODS, "connect", ConnectDisabled))
        request = DiscoveryChainRequest(datacenter="dc1", name="web")
        self.assertRaises(ConnectDisabled, door.call, "DiscoveryChain.Get", request, Context())
