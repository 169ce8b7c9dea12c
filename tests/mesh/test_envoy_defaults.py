"""What the manual says about traffic where Envoy's own defaults decide."""

from tests.mesh.harness import MeshTestCase, Response


class DefaultTests(MeshTestCase):
    """C{web} calls C{db}."""

    def setUp(self) -> None:
        """Allow all calls."""
        super().setUp()
        self.cluster.allow("web", "*")

    def test_criticalHostName(self) -> None:
        """
        All connections fail over to the standby when the only instance is critical and has a host name as its address.
        """
        self.cluster.write(Kind="service-resolver", Name="db", Failover={"*": {"Service": "standby"}})
        self.cluster.service("standby")
        db = self.cluster.service("db", Connect={"SidecarService": {"Address": "localhost"}}, envoy=False)
        db.set_health("critical")
        upstream = self.cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(upstream.send, b"standby: hello")
        self.assertEqual({upstream.send() for _ in range(20)}, {b"standby: hello"})

    def test_openConnection(self) -> None:
        """An open connection continues when its instance becomes critical."""
        db = self.cluster.service("db")
        upstream = self.cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(upstream.send, b"db: hello")
        with upstream.connect() as connection:
            connection.sendall(b"before")
            self.assertEqual(connection.recv(100), b"db: before")
            db.set_health("critical")
            self.assertEventually(upstream.send, b"")
            connection.sendall(b"after")
            self.assertEqual(connection.recv(100), b"db: after")

    def test_fewInstances(self) -> None:
        """
        With the default C{MaxEjectionPercent}, the only instance keeps getting requests although all of them fail.
        """
        db = self.cluster.service("db", "http").application
        upstream = self.cluster.service("web", upstreams=["db"]).upstreams["db"]
        self.assertEventually(lambda: upstream.get().application, "db")
        db.respond = lambda request: Response(500)
        self.assertEqual({upstream.get().status for _ in range(20)}, {500})
