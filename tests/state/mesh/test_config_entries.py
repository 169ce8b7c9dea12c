"""Commands for configuration entries, and changes that conflict with other entries."""

from typing import Any

from tests import slow
from tests.counting import little_stack
from tests.state.mesh.entries import EntriesTestCase
from txconsul.records.catalog.services import NodeService, ServiceConnect


class WrittenTests(EntriesTestCase):
    """Commands."""

    def test_upsert(self) -> None:
        """An entry keeps its CreateIndex; kinds and names ignore case."""
        self.put("service-defaults", "Web", Protocol="http")
        first = self.it.index
        self.put("service-defaults", "web", Protocol="grpc")
        found: Any = self.entries.get("service-defaults", "WEB")
        self.assertEqual((found.create_index, found.modify_index, found.protocol), (first, self.it.index, "grpc"))
        self.assertEqual(self.entries.index, self.it.index)

    def test_comparing(self) -> None:
        """
        C{upsert-cas} and C{delete-cas} change an entry only if the given index is its ModifyIndex, and return whether
        they did. The index 0 means that the entry must not exist.
        """
        self.assertIs(self.change("upsert-cas", "service-defaults", "web", modify_index=7), False)
        self.assertIs(self.change("upsert-cas", "service-defaults", "web"), True)
        written = self.it.index
        self.assertIs(self.change("upsert-cas", "service-defaults", "web"), False)
        self.assertIs(self.change("delete-cas", "service-defaults", "web", modify_index=written + 9), False)
        self.assertEqual(self.entries.index, written)
        self.assertIs(self.change("delete-cas", "service-defaults", "web", modify_index=written), True)
        self.assertEqual((self.entries.list(), self.entries.index), ((), self.it.index))

    def test_delete(self) -> None:
        """Deleting an existing config entry raises the index of the entries, but deleting a missing one does not."""
        self.put("mesh")
        written = self.it.index
        self.assertIsNone(self.change("delete", "service-defaults", "web"))
        self.assertEqual(self.entries.index, written)
        self.assertIsNone(self.change("delete", "mesh"))
        self.assertEqual(self.entries.index, self.it.index)

    def test_listed(self) -> None:
        """Entries are listed by kind and name."""
        for name in ("b", "a"):
            self.put("service-defaults", name)
        self.put("mesh")
        self.assertEqual([entry.entry_name for entry in self.entries.list()], ["mesh", "a", "b"])
        self.assertEqual([entry.entry_name for entry in self.entries.list("service-defaults")], ["a", "b"])

    def test_unknownOperation(self) -> None:
        """An unknown operation is refused."""
        self.refused("invalid config entry operation type: turn", "mesh", op="turn")

    def test_virtualAddress(self) -> None:
        """
        A service keeps its virtual IP as long as it has a config entry or an instance. An entry for the wildcard C{*}
        gets no virtual IP.
        """
        self.it.switch_virtual_ips_on()
        address = self.it.store.virtual_ips.of_service
        self.put("service-resolver", "web")
        self.assertEqual(address("web"), "240.0.0.1")
        self.it.register("n", service=NodeService(id="web", service="web", connect=ServiceConnect(native=True)))
        self.change("delete", "service-resolver", "web")
        self.assertEqual(address("web"), "240.0.0.1")
        self.put("service-defaults", "web")
        self.it.deregister("n", service_id="web")
        self.assertEqual(address("web"), "240.0.0.1")
        self.change("delete", "service-defaults", "web")
        self.assertEqual(address("web"), "")
        self.put("service-intentions", "*", Sources=[{"Name": "a", "Action": "allow"}])
        self.assertEqual(address("*"), "")


class FittingTests(EntriesTestCase):
    """Changes that conflict with other entries."""

    def test_circles(self) -> None:
        """
        A resolver or splitter is refused if it would close a cycle of services. A resolver that redirects a service to
        itself is accepted.
        """
        self.put("service-resolver", "a", Redirect={"Service": "b"})
        self.put("service-resolver", "d", Redirect={"Service": "d"})
        self.refused(
            "detected circular resolver redirect:"
            " [b.default.default.dc1 -> a.default.default.dc1 -> b.default.default.dc1]",
            "service-resolver",
            "b",
            Redirect={"Service": "a"},
        )
        self.put("proxy-defaults", Config={"protocol": "http"})
        self.put("service-splitter", "one", Splits=[{"Weight": 50}, {"Weight": 50, "Service": "two"}])
        self.refused(
            "detected circular reference:"
            " [splitter:two.default.default -> splitter:one.default.default -> splitter:two.default.default]",
            "service-splitter",
            "two",
            Splits=[{"Weight": 50}, {"Weight": 50, "Service": "one"}],
        )

    def test_protocols(self) -> None:
        """
        A splitter is refused for a service with the protocol TCP. Once a splitter exists, changes that would make its
        service or one of its targets use TCP are refused.
        """
        needs = (
            'discovery chain "web" uses a protocol "tcp" that does not permit advanced routing or splitting behavior'
        )
        splits = {"Splits": [{"Weight": 60}, {"Weight": 40, "Service": "next"}]}
        self.refused(needs, "service-splitter", "web", **splits)
        self.put("proxy-defaults", Config={"protocol": "http"})
        self.put("service-splitter", "web", **splits)
        self.refused(needs, "proxy-defaults", op="delete")
        self.refused(
            'discovery chain "web" uses inconsistent protocols; service "next" has "tcp" which is not "http"',
            "service-defaults",
            "next",
            Protocol="tcp",
        )

    def test_subsets(self) -> None:
        """Deleting a resolver is refused while another resolver redirects to one of its subsets."""
        self.put("service-resolver", "web", Subsets={"v1": {}})
        self.put("service-resolver", "old", Redirect={"Service": "web", "ServiceSubset": "v1"})
        self.refused('service "web" does not have a subset named "v1"', "service-resolver", "web", op="delete")

    @slow
    def test_manySplitters(self) -> None:
        """
        A splitter that would make a chain of more than 300 splitters is refused with an error that names this limit,
        even if little of Python's stack is left.
        """
        self.put("proxy-defaults", Config={"protocol": "http"})
        for at in range(300, -1, -1):
            self.put("service-splitter", f"s{at}", Splits=[{"Weight": 100, "Service": f"s{at + 1}"}])
        with little_stack():
            self.refused(
                'discovery chain "s-1" has more than 300 splitters in a row',
                "service-splitter",
                "s-1",
                Splits=[{"Weight": 100, "Service": "s0"}],
            )

    def test_permissions(self) -> None:
        """
        An intention with HTTP permissions is refused unless its destination uses HTTP. The entry that sets this
        protocol cannot be deleted afterwards.
        """
        sources = [{"Name": "a", "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]}]
        text = 'service "web" has protocol "tcp", which is incompatible with L7 intentions permissions'
        self.refused(text, "service-intentions", "web", Sources=sources)
        self.put("service-defaults", "web", Protocol="http")
        self.put("service-intentions", "web", Sources=sources)
        self.refused(text, "service-defaults", "web", op="delete")

    def test_permissive(self) -> None:
        """The mesh entry determines whether permissive mutual TLS is allowed; services that already have it keep it."""
        text = (
            "cannot set MutualTLSMode=permissive"
            " because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
        )
        self.refused(text, "service-defaults", "web", MutualTLSMode="permissive")
        self.put("mesh", AllowEnablingPermissiveMutualTLS=True)
        self.put("service-defaults", "web", MutualTLSMode="permissive")
        self.put("mesh")
        self.put("service-defaults", "web", MutualTLSMode="permissive", Protocol="http")
        self.refused(text, "service-defaults", "api", MutualTLSMode="permissive")

    def test_exported(self) -> None:
        """
        A service cannot be both exported to a peer and redirected to another datacenter, whichever is written first. An
        exported TCP service cannot be redirected to another service either.
        """
        services = [{"Name": "web", "Consumers": [{"Peer": "west"}]}]
        self.put("service-resolver", "web", Redirect={"Datacenter": "dc2"})
        abroad = 'peer exported service "web" contains cross-datacenter resolver redirect'
        self.refused(abroad, "exported-services", "default", Services=services)
        self.change("delete", "service-resolver", "web")
        self.put("exported-services", "default", Services=services)
        self.refused(abroad, "service-resolver", "web", Redirect={"Datacenter": "dc2"})
        self.refused(
            'peer exported service "web" uses protocol="tcp"'
            ' and cannot introduce new discovery chain targets like "other.default.default.dc1"',
            "service-resolver",
            "web",
            Redirect={"Service": "other"},
        )

    def test_exportedChain(self) -> None:
        """
        An exported service may fail over to a service whose splitter leads to a failover in another datacenter. A
        splitter of the exported service itself that leads there is refused.
        """
        self.put("proxy-defaults", Config={"protocol": "http"})
        self.put("service-resolver", "far", Failover={"*": {"Datacenters": ["dc2"]}})
        self.put("service-splitter", "other", Splits=[{"Weight": 100, "Service": "far"}])
        self.put("exported-services", "default", Services=[{"Name": "web", "Consumers": [{"Peer": "west"}]}])
        self.put("service-resolver", "web", Failover={"*": {"Service": "other"}})
        text = 'peer exported service "web" contains cross-datacenter failover'
        self.refused(text, "service-splitter", "web", Splits=[{"Weight": 100, "Service": "far"}])

    def test_exportedAll(self) -> None:
        """
        While all services are exported with C{*}, a splitter that is the only entry of its service can be deleted.
        """
        self.put("service-defaults", "api", Protocol="http")
        self.put("service-splitter", "web", Splits=[{"Weight": 100, "Service": "api"}])
        self.put("exported-services", "default", Services=[{"Name": "*", "Consumers": [{"Peer": "west"}]}])
        self.assertIsNone(self.change("delete", "service-splitter", "web"))

    def test_otherCase(self) -> None:
        """
        A resolver whose subset is in use can be deleted by its name in another case, because the validation then treats
        the entry as still present, as in Consul.
        """
        self.put("service-resolver", "web", Subsets={"v1": {}})
        self.put("service-resolver", "old", Redirect={"Service": "web", "ServiceSubset": "v1"})
        self.assertIsNone(self.change("delete", "service-resolver", "WEB"))
        self.assertIsNone(self.entries.get("service-resolver", "web"))
