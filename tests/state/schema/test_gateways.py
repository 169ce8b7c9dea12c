"""The services behind gateways, and the watches on them."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceAddress, ServiceConnect
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.state.catalog.list_cache import Listings
from txconsul.state.db.watches import mesh
from txconsul.state.schema.gateway_kinds import INGRESS


class GatewayTests(SynchronousTestCase):
    """L{txconsul.state.schema.gateways}."""

    def setUp(self) -> None:
        self.driven = Driven()
        self.catalog = self.driven.store.catalog

    def write(self, kind: str, name: str, op: str = "upsert", **fields: Any) -> None:
        """Write an entry."""
        entry = entry_from({"Kind": kind, "Name": name} | fields).normalize()
        result = self.driven.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(entry=entry, op=op))
        self.assertNotIsInstance(result, Exception)

    def register(self, name: str, id: str = "", **fields: Any) -> None:
        """Register an instance."""
        self.driven.register("n1", service=NodeService(id=id or name, service=name, **fields))

    def behind(self, gateway: str) -> list[str]:
        """Return the services behind a gateway, with those from a wildcard in brackets."""
        rows = self.catalog.gateway_services(gateway)[1]
        return [f"({row.service.name})" if row.from_wildcard else row.service.name for row in rows]

    def mesh(self, name: str) -> list[str]:
        """Return the ids of the instances through which a service is reachable in the mesh."""
        return [one.service.id for one in self.catalog.mesh_instances(name)[1] if one.service is not None]

    def test_terminating(self) -> None:
        """A terminating gateway represents its services in the mesh, in addition to their own proxies."""
        self.write("terminating-gateway", "out", Services=[{"Name": "Bank"}, {"Name": "mail"}])
        self.assertEqual(self.behind("out"), ["Bank", "mail"])
        self.assertEqual(self.mesh("bank"), [])
        self.register("out", kind="terminating-gateway")
        self.assertEqual((self.mesh("bank"), self.mesh("web")), (["out"], []))
        proxy = ConnectProxyConfig(destination_service_name="bank")
        self.register("bank-proxy", kind="connect-proxy", proxy=proxy)
        self.assertEqual(self.mesh("BANK"), ["bank-proxy", "out"])
        self.register("out", "other")  # the name counts, as in Consul
        self.assertEqual(self.mesh("bank"), ["bank-proxy", "other", "out"])

    def test_waiting(self) -> None:
        """A blocking query for a mesh service is woken by changes of its gateways, and its index never decreases."""
        self.register("bank")
        seen = 0
        steps: list[Any] = [
            lambda: self.write("terminating-gateway", "out", Services=[{"Name": "bank"}]),
            lambda: self.register("out", kind="terminating-gateway"),
            lambda: self.driven.check("n1", "c", "critical", service_id="out"),
            lambda: self.driven.check("n1", "up", "critical"),
            lambda: self.write("terminating-gateway", "out", Services=[{"Name": "*"}]),
            lambda: self.driven.deregister("n1", service_id="bank"),
            lambda: self.register("bank"),
            lambda: self.driven.deregister("n1", check_id="c"),
            lambda: self.driven.deregister("n1", service_id="out"),
            lambda: self.register("out", kind="terminating-gateway"),
            lambda: self.write("terminating-gateway", "out", "delete"),
        ]
        for number, step in enumerate(steps):
            woken = self.driven.watch(mesh("bank"))
            others = self.driven.watch(mesh("other"))
            step()
            index = self.catalog.mesh_index("bank")
            self.assertEqual((number, woken, others), (number, [self.driven.index], []))
            self.assertGreater(index, seen, number)
            seen = index

    def test_waitingForABatch(self) -> None:
        """A blocking query for a mesh service is woken even if the change also removes the link to the gateway."""
        self.register("bank")
        self.register("out", kind="terminating-gateway")
        self.write("terminating-gateway", "out", Services=[{"Name": "*"}])
        woken = self.driven.watch(mesh("bank"))
        store, entry = self.driven.store, entry_from({"Kind": "terminating-gateway", "Name": "out"})
        store.registrations.delete_service(4, "n1", "bank")
        store.config_entries.change(5, ConfigEntryRequest(entry=entry, op="delete"))
        store.applied()
        self.assertEqual(len(woken), 1)

    def test_wildTerminating(self) -> None:
        """A wildcard gateway includes services outside the mesh, and destinations."""
        self.register("bank")
        self.register("web", connect=ServiceConnect(native=True))
        self.register("consul")
        self.write("terminating-gateway", "out", Services=[{"Name": "*", "SNI": "all"}, {"Name": "mail"}])
        self.assertEqual(self.behind("out"), ["(bank)", "mail"])
        destination = {"Addresses": ["api.test"], "Port": 443}
        self.write("service-defaults", "api", Protocol="tcp", Destination=destination)
        rows = {row.service.name: row for row in self.catalog.gateway_services("out")[1]}
        self.assertEqual(
            {name: row.service_kind for name, row in rows.items()},
            {"api": "destination", "bank": "", "mail": ""},
        )
        self.assertEqual([rows[name].sni for name in ("api", "bank", "mail")], ["all", "all", ""])
        self.register("out", kind="terminating-gateway")
        self.assertEqual((self.mesh("api"), self.mesh("bank"), self.mesh("web")), (["out"], ["out"], ["web"]))

    def test_ingress(self) -> None:
        """
        Ingress gateways lead to the named services, or with a wildcard to all mesh services with the same protocol.
        """
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.write("service-defaults", "raw", Protocol="tcp")
        listener = {
            "Port": 80,
            "Protocol": "http",
            "Services": [{"Name": "*"}, {"Name": "shop", "Hosts": ["shop.test"]}],
        }
        self.write("ingress-gateway", "door", Listeners=[listener])
        self.register("door", kind="ingress-gateway")
        self.register("plain")
        for name in ("raw", "web", "shop"):
            self.register(name, connect=ServiceConnect(native=True))
        self.assertEqual(self.behind("door"), ["(web)", "shop"])
        for name, count in (("web", 1), ("shop", 1), ("plain", 0), ("none", 0)):
            self.assertEqual(len(self.catalog.gateway_instances(INGRESS, name)[1]), count, name)
        self.write("ingress-gateway", "door", "delete")
        self.assertEqual((self.behind("door"), self.catalog.gateway_instances(INGRESS, "web")[1]), ([], []))

    def test_serviceKind(self) -> None:
        """
        The kind of a service depends on the last write: writing a terminating gateway's entry checks its services, and
        registering a service updates the first gateway with its name.
        """

        def kinds(gateway: str) -> dict[str, str]:
            return {row.service.name: row.service_kind for row in self.catalog.gateway_services(gateway)[1]}

        self.register("bank")
        self.write("terminating-gateway", "a", Services=[{"Name": "bank"}, {"Name": "mail"}])
        self.write("terminating-gateway", "b", Services=[{"Name": "mail"}, {"Name": "*"}])
        self.write("ingress-gateway", "in", Listeners=[{"Port": 80, "Protocol": "tcp", "Services": [{"Name": "bank"}]}])
        self.assertEqual((kinds("a"), kinds("in")), ({"bank": "service", "mail": ""}, {"bank": ""}))
        self.assertEqual(kinds("b"), {"mail": "", "bank": ""})
        self.register("mail")
        self.register("bank", port=81)
        self.assertEqual((kinds("a"), kinds("in")), ({"bank": "service", "mail": "service"}, {"bank": ""}))
        self.assertEqual(kinds("b"), {"mail": "", "bank": "service"})

    def test_indexes(self) -> None:
        """
        The link between a gateway and a service has the CreateIndex of the gateway's entry. Its ModifyIndex is that of
        the entry or of the service's registration, whichever is later.
        """
        self.register("bank")
        self.write("terminating-gateway", "out", Services=[{"Name": "bank"}, {"Name": "mail"}])
        self.register("mail")
        rows = self.catalog.gateway_services("out")[1]
        self.assertEqual([(row.create_index, row.modify_index) for row in rows], [(2, 2), (2, 3)])

    def test_addresses(self) -> None:
        """
        An instance of a terminating gateway has a tagged address with the virtual IP of each service in its entry. A
        service that is deregistered keeps its IP there, and a change of only the entry's metadata does not modify the
        instance.
        """
        for fact in ("virtual-ips", "virtual-ips-term-gateway"):
            entry = SystemMetadataEntry(key=fact, value="true")
            self.driven.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entry))

        def shown() -> dict[str, str]:
            service = self.catalog.service("n1", "out")
            assert service is not None
            return {tag: address.address for tag, address in (service.tagged_addresses or {}).items()}

        self.register("bank")
        self.write("terminating-gateway", "out", Services=[{"Name": "bank"}, {"Name": "mail"}])
        self.register("out", kind="terminating-gateway")
        first = {"consul-virtual:bank": "240.0.0.1", "consul-virtual:mail": "240.0.0.2"}
        self.assertEqual(shown(), first)
        self.driven.deregister("n1", service_id="bank")
        self.write("terminating-gateway", "out", Services=[{"Name": "*"}, {"Name": "bank"}])
        self.assertEqual(shown(), {"consul-virtual:*": "240.0.0.3", "consul-virtual:bank": "240.0.0.1"})
        index = self.driven.index
        self.write("terminating-gateway", "out", Services=[{"Name": "*"}, {"Name": "bank"}], Meta={"a": "b"})
        service = self.catalog.service("n1", "out")
        self.assertEqual(service and service.modify_index, index)

    def test_addressesOfOthers(self) -> None:
        """
        An instance that has a terminating gateway's name but another kind also gets the virtual IPs of the gateway's
        services, as in Consul. A service keeps its IP after it is removed from that gateway's entry.
        """
        for fact in ("virtual-ips", "virtual-ips-term-gateway"):
            entry = SystemMetadataEntry(key=fact, value="true")
            self.driven.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entry))
        self.register("out", kind="ingress-gateway")
        self.write("terminating-gateway", "out", Services=[{"Name": "bank"}])
        service = self.catalog.service("n1", "out")
        assert service is not None
        shown = {"consul-virtual:bank": ServiceAddress(address="240.0.0.1")}
        self.assertEqual((service.tagged_addresses, service.modify_index), (shown, self.driven.index))
        self.write("terminating-gateway", "out", Services=[{"Name": "mail"}])
        self.assertEqual(self.driven.store.virtual_ips.of_service("bank"), "240.0.0.1")

    def test_nameless(self) -> None:
        """A gateway needs a name."""
        entry = entry_from({"Kind": "terminating-gateway"})
        result = self.driven.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(entry=entry, op="upsert"))
        self.assertEqual(str(result), "serviceName is required")

    def test_listed(self) -> None:
        """
        After each change of gateways and their services, the cached list of services equals a newly computed one. The
        list shows which services are behind a gateway, and how many services each gateway has.
        """
        listings = self.driven.store.listings
        listings.services.rows()
        listener = {"Port": 80, "Services": [{"Name": "*"}]}
        steps: list[Any] = [
            lambda: self.register("web", connect=ServiceConnect(native=True)),
            lambda: self.register("bank"),
            lambda: self.register("in", kind="ingress-gateway"),
            lambda: self.write("ingress-gateway", "in", Listeners=[listener]),
            lambda: self.register("out", kind="terminating-gateway"),
            lambda: self.write("terminating-gateway", "out", Services=[{"Name": "bank"}]),
            lambda: self.register("shop", connect=ServiceConnect(native=True)),
            lambda: self.write("service-defaults", "shop", Protocol="http"),
            lambda: self.write("terminating-gateway", "out", Services=[{"Name": "*"}]),
            lambda: self.register("mail"),
            lambda: self.driven.deregister("n1", service_id="out"),
            lambda: self.write("ingress-gateway", "in", "delete"),
        ]
        seen = []
        for number, step in enumerate(steps):
            step()
            kept = [row.record for row in listings.services.rows()]
            new = Listings(self.driven.store.tables, self.catalog)
            self.assertEqual((number, kept), (number, [row.record for row in new.services.rows()]))
            linked = [one.name for one in kept if one.connected_with_gateway]
            counts = {one.name: one.gateway_config.associated_service_count for one in kept}
            seen.append((linked, counts.get("in"), counts.get("out")))
        self.assertEqual(seen[3], (["web"], 1, None))
        self.assertEqual(seen[7], (["bank", "web"], 1, 1))  # the listener does not have the protocol of shop
        self.assertEqual(seen[9], (["bank", "mail", "web"], 1, 2))
        self.assertEqual(seen[11], ([], 0, None))
