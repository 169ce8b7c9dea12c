"""Real Envoys call a datacenter that only dials out."""

from tests.mesh.harness import MeshTestCase


class RelayedEnvoyTests(MeshTestCase):
    def test_call(self) -> None:
        """A call reaches the site by a local port although its mode asks for mesh gateways, and a deny stops it."""
        office = self.new_cluster()
        site = self.new_cluster("dc2", primary=office, server={"dial_out": True}, client=None)
        office.allow("web", "db")
        office.write(Kind="service-defaults", Name="db", MeshGateway={"Mode": "local"})
        office.write(Kind="service-resolver", Name="db", Redirect={"Datacenter": "dc2"})
        site.service("db")
        db = office.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(db.send, b"db: hello")
        office.write(Kind="service-intentions", Name="db", Sources=[{"Name": "web", "Action": "deny"}])
        self.assertEventually(db.send, b"")
