"""How a service is reached in the mesh: proxies, native services, gateways and virtual addresses."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.api.methods.mesh.mesh_door import Mesh, asked, proxy
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.requests import NodeSpecificRequest
from txconsul.records.catalog.services import (
    EnvoyExtension,
    MeshGatewayConfig,
    NodeService,
    ServiceConnect,
    Upstream,
)
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.virtual_ip import (
    AssignServiceManualVIPsRequest,
    AssignServiceManualVIPsResponse,
    PeeredServiceName,
    ServiceName,
)
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest

RESPONSE = AssignServiceManualVIPsResponse


def native(id: str, name: str) -> NodeService:
    """A service that supports the mesh natively."""
    return NodeService(id=id, service=name, port=80, connect=ServiceConnect(native=True))


class ReachableTests(SynchronousTestCase):
    """Proxies and native instances."""

    def setUp(self) -> None:
        self.mesh = Mesh()

    def ids(self, **more: Any) -> list[str]:
        """The ids of what makes web reachable, which both methods must agree on."""
        nodes = self.mesh.call("Catalog.ServiceNodes", asked(connect=True, **more)).value
        instances = self.mesh.call("Health.ServiceNodes", asked(connect=True, **more)).value
        self.assertEqual([one.service_id for one in nodes], [one.service.id for one in instances])
        return [one.service_id for one in nodes]

    def test_reachable(self) -> None:
        """
        A read with C{connect} returns a service's proxies and native instances, ignoring letter case and requested
        tags. A proxy that gets another destination is no longer returned.
        """
        self.mesh.register("n2", proxy("p", "WEB"))
        self.mesh.register("n1", native("w", "web"))
        self.mesh.register("n1", proxy("d", "db"))
        self.mesh.register("n1", NodeService(id="plain", service="web"))
        self.assertEqual(self.ids(), ["w", "p"])
        self.assertEqual(self.ids(service_tags=("v1",)), ["w", "p"])
        self.mesh.register("n2", proxy("p", "db"))
        self.assertEqual(self.ids(), ["w"])

    def test_passing(self) -> None:
        """
        A read of passing mesh instances leaves out a proxy when its own check is critical, but not when its service's
        is.
        """
        self.mesh.register("n1", NodeService(id="w", service="web"))
        self.mesh.register("n1", proxy("p", "web"))
        request = asked(connect=True, must_be_passing=True)
        self.mesh.register("n1", check=HealthCheck(check_id="w", service_id="w", status="critical"))
        self.assertEqual(len(self.mesh.call("Health.ServiceNodes", request).value), 1)
        self.mesh.register("n1", check=HealthCheck(check_id="p", service_id="p", status="critical"))
        self.assertEqual(self.mesh.call("Health.ServiceNodes", request).value, [])

    def test_ingress(self) -> None:
        """
        Without an ingress gateway there are no instances. With a tag, the service itself is returned, as by Consul.
        """
        self.mesh.register("n1", NodeService(id="w", service="web", tags=("v1",)))
        self.assertEqual(self.mesh.call("Health.ServiceNodes", asked(ingress=True)).value, [])
        tagged = self.mesh.call("Health.ServiceNodes", asked(ingress=True, service_tags=("v1",)))
        self.assertEqual([one.service.id for one in tagged.value], ["w"])
        self.assertEqual(self.mesh.call("Catalog.GatewayServices", asked("gw")).value, [])

    def test_refusals(self) -> None:
        """
        The registration of a proxy without a destination, or of a service with a peer's name, is refused before it is
        proposed.
        """
        self.assertRaises(InvalidRequest, self.mesh.register, "n1", proxy("p", ""))
        error = self.assertRaises(InvalidRequest, self.mesh.register, "n1", NodeService(service="w", peer_name="east"))
        self.assertEqual(str(error), "cannot register requests with PeerName in them")
        self.assertEqual(self.mesh.consensus.proposed, [])


class WaitingTests(SynchronousTestCase):
    """Blocking queries about the mesh."""

    def setUp(self) -> None:
        self.mesh = Mesh()
        self.mesh.register("n1", native("w", "web"))
        self.mesh.register("n1", proxy("p", "web", "sidecar"))
        self.mesh.register("n1", proxy("d", "db", "sidecar"))

    def wait(self, method: str = "Health.ServiceNodes") -> Any:
        """Wait for a change of what makes web reachable."""
        index = self.mesh.call(method, asked(connect=True)).index
        return self.mesh.call(method, asked(index=index, connect=True))

    def test_wakes(self) -> None:
        """Every change of a proxy, its checks or its node answers blocking queries, with a newer index."""
        changes = (
            lambda: self.mesh.register("n1", check=HealthCheck(check_id="c", service_id="p", status="passing")),
            lambda: self.mesh.register("n1", check=HealthCheck(check_id="node", status="passing")),
            lambda: self.mesh.register("n2", proxy("q", "web", "other")),
            lambda: self.mesh.deregister("n2", "q"),
            lambda: self.mesh.deregister("n1", check="c"),
            lambda: self.mesh.register("n1", proxy("p", "db", "sidecar")),
            lambda: self.mesh.deregister("n1", "w"),
            lambda: self.mesh.register("n1", native("w", "web")),
        )
        for number, change in enumerate(changes):
            waiting = self.wait()
            index = self.mesh.call("Health.ServiceNodes", asked(connect=True)).index
            change()
            answer = self.successResultOf(waiting)
            self.assertGreater(answer.index, index, number)

    def test_sleeps(self) -> None:
        """
        Proxies of other services answer no blocking query, even with the same name. Nor does the proxied service
        itself.
        """
        for method in ("Health.ServiceNodes", "Catalog.ServiceNodes"):
            waiting = self.wait(method)
            self.mesh.register("n2", proxy("e", "db", "sidecar"))
            self.mesh.register("n2", NodeService(id="plain", service="web"))
            self.mesh.deregister("n2")
            self.assertNoResult(waiting)
            waiting.cancel()
            self.failureResultOf(waiting)

    @given(
        st.lists(
            st.tuples(
                st.sampled_from(("native", "proxy", "plain", "check", "go", "node")),
                st.sampled_from(("n1", "n2")),
                st.sampled_from(("web", "db")),
                st.sampled_from(("a", "b")),
            ),
            max_size=12,
        )
    )
    @settings(max_examples=tries(6))
    def test_noChangeIsMissed(self, steps: list[tuple[str, str, str, str]]) -> None:
        """After any changes, the index never decreases, and it increases whenever the answer changes."""
        mesh = Mesh()
        mesh.register("first")  # the first entry of a log is never a registration
        before = mesh.call("Health.ServiceNodes", asked(connect=True))
        for number, (what, node, name, id) in enumerate(steps):
            if what == "go":
                mesh.deregister(node, id)
            elif what == "node":
                mesh.deregister(node)
            elif what == "check":
                if (node, id) in mesh.store.tables.services.rows:
                    status = "passing" if number % 2 else "critical"
                    mesh.register(node, check=HealthCheck(check_id="c", service_id=id, status=status))
            else:
                plain = NodeService(id=id, service=name)
                service = {"native": native(id, name), "proxy": proxy(id, name, "side")}.get(what, plain)
                mesh.register(node, service)
            after = mesh.call("Health.ServiceNodes", asked(connect=True))
            self.assertGreaterEqual(after.index, before.index)
            if after.value != before.value:
                self.assertGreater(after.index, before.index)
            before = after


class CentralConfigTests(SynchronousTestCase):
    """C{?merge-central-config} without configuration entries."""

    def test_merged(self) -> None:
        """
        A proxy's upstreams have its gateway mode, unless they have their own. Extensions come only from config entries.
        """
        mesh = Mesh()
        service = proxy(
            "p",
            "web",
            mesh_gateway=MeshGatewayConfig(mode="local"),
            envoy_extensions=(EnvoyExtension(name="lua"),),
            upstreams=(
                Upstream(destination_name="db", local_bind_port=1),
                Upstream(destination_name="x", local_bind_port=2, mesh_gateway=MeshGatewayConfig(mode="remote")),
                Upstream(destination_name="q", destination_type="prepared_query", local_bind_port=3),
            ),
        )
        mesh.register("n1", service)
        plain = mesh.call("Health.ServiceNodes", asked(connect=True)).value[0].service
        self.assertEqual(plain.proxy, service.proxy)
        merged = mesh.call("Health.ServiceNodes", asked(connect=True, merge_central_config=True)).value[0].service
        self.assertEqual([one.mesh_gateway.mode for one in merged.proxy.upstreams], ["local", "remote", ""])
        self.assertIsNone(merged.proxy.envoy_extensions)
        request = NodeSpecificRequest(datacenter="dc1", node="n1", merge_central_config=True)
        self.assertEqual(mesh.call("Catalog.NodeServices", request).value[1]["p"], merged)

    def test_transparent(self) -> None:
        """A transparent proxy has an additional upstream for those that it discovers itself."""
        mesh = Mesh()
        mesh.register("n1", proxy("p", "web", mode="transparent", mesh_gateway=MeshGatewayConfig(mode="local")))
        merged = mesh.call("Health.ServiceNodes", asked(connect=True, merge_central_config=True)).value[0].service
        self.assertEqual([one.destination_name for one in merged.proxy.upstreams], ["*"])

    def test_nodeIsLost(self) -> None:
        """In the catalog's listing a merged proxy keeps only its node's name; an ordinary service keeps all."""
        mesh = Mesh()
        mesh.register("n1", proxy("p", "web"))
        mesh.register("n1", NodeService(id="w", service="web"))
        request = asked("web-proxy", merge_central_config=True)
        (found,) = mesh.call("Catalog.ServiceNodes", request).value
        self.assertEqual((found.node, found.address, found.datacenter), ("n1", "", ""))
        (kept,) = mesh.call("Catalog.ServiceNodes", asked(merge_central_config=True)).value
        self.assertEqual((kept.node, kept.address, kept.datacenter), ("n1", "10.0.0.1", "dc1"))


class ManualAddressTests(SynchronousTestCase):
    """Virtual addresses of an operator's choice."""

    def setUp(self) -> None:
        self.mesh = Mesh()
        entry = SystemMetadataEntry(key="virtual-ips", value="true")
        self.mesh.call("SystemMetadata.Apply", SystemMetadataRequest(datacenter="dc1", op="upsert", entry=entry))
        for name in ("web", "db"):
            self.mesh.register("n1", native(name, name))

    def assign(self, service: str, *ips: str) -> Any:
        """Assign; what is answered."""
        request = AssignServiceManualVIPsRequest(datacenter="dc1", service=service, manual_vips=ips)
        answer = self.mesh.call("Internal.AssignManualServiceVIPs", request)
        return self.successResultOf(answer) if isinstance(answer, Deferred) else answer

    def manual(self, service: str) -> Any:
        """The addresses that a service has."""
        return self.mesh.store.virtual_ips.manual(service)

    def test_assign(self) -> None:
        """An address belongs to one service. The answer names the service that had it before."""
        self.assertEqual(self.assign("WEB", "10.0.0.2", "10.0.0.1", "10.0.0.2"), RESPONSE(found=True))
        self.assertEqual(self.manual("web"), ("10.0.0.1", "10.0.0.2"))
        web = PeeredServiceName(service_name=ServiceName(name="web"))
        self.assertEqual(self.assign("db", "10.0.0.2", "10.0.0.3"), RESPONSE(found=True, unassigned_from=(web,)))
        self.assertEqual((self.manual("web"), self.manual("db")), (("10.0.0.1",), ("10.0.0.2", "10.0.0.3")))
        self.assertEqual(self.assign("db"), RESPONSE(found=True))
        self.assertEqual(self.manual("db"), ())

    def test_unknown(self) -> None:
        """A service without a virtual address gets no manual ones, and takes none from other services."""
        self.assign("web", "10.0.0.1")
        self.assertEqual(self.assign("nope", "10.0.0.1"), RESPONSE())
        self.assertEqual(self.manual("web"), ("10.0.0.1",))

    def test_same(self) -> None:
        """An assignment that changes nothing is not proposed."""
        self.assign("web", "10.0.0.1", "10.0.0.2")
        proposed = len(self.mesh.consensus.proposed)
        self.assertEqual(self.assign("web", "10.0.0.2", "10.0.0.1"), RESPONSE(found=True))
        self.assertEqual(len(self.mesh.consensus.proposed), proposed)

    def test_refusals(self) -> None:
        """
        Assigning more than eight manual virtual IPs, or text that is no IPv4 address, is refused. An IPv4-mapped IPv6
        address is accepted.
        """
        error = self.assertRaises(InvalidRequest, self.assign, "web", *["10.0.0.1"] * 9)
        self.assertEqual(str(error), "cannot associate more than 8 manual virtual IPs with the same service")
        for text, shown in (
            ("x", "<nil>"),
            ("10.0.0.01", "<nil>"),
            ("2001:DB8::1", "2001:db8::1"),
            ("::1%lo", "<nil>"),
        ):
            error = self.assertRaises(InvalidRequest, self.assign, "web", text)
            self.assertEqual(str(error), f'"{shown}" is not a valid IPv4 address')
        self.assertEqual(self.assign("web", "::ffff:10.0.0.1"), RESPONSE(found=True))

    def test_told(self) -> None:
        """
        C{VirtualIPForService} returns the automatic address even after a manual one is assigned. A blocking query for
        it returns when the service is deregistered, but not when another is registered.
        """
        self.assign("web", "10.0.0.1")
        found = self.mesh.call("Catalog.VirtualIPForService", asked())
        self.assertEqual(found.value, "240.0.0.1")
        waiting = self.mesh.call("Catalog.VirtualIPForService", asked(index=found.index))
        self.mesh.register("n2", NodeService(id="plain", service="plain"))
        self.assertNoResult(waiting)
        self.mesh.deregister("n1", "web")
        self.assertEqual(self.successResultOf(waiting).value, "")
