"""Services with named ports."""

from typing import Any

from tests.client.simulated import ClientTestCase


class NamedPortTests(ClientTestCase):
    """One server."""

    def found(self, **options: Any) -> dict[str, int]:
        self.cluster.advance(2)
        return {one.id: one.port for one in self.result(self.client.services.healthy("web", **options))}

    def test_lookup(self) -> None:
        """
        C{healthy(port=name)} returns only the instances that have a port of that name, in any case, with its number.
        Without a name, each instance has its default port.
        """
        register = self.client.services.register
        self.result(register("web", 80, id="plain"))
        self.assertEqual(self.found(port="metrics"), {})
        self.result(register("web", id="first", ports={"http": 81, "h2": 81, "Metrics": 91}))
        self.result(register("web", 82, id="chosen", ports={"metrics": 92, "http": 82}))
        self.assertEqual(self.found(), {"plain": 80, "first": 81, "chosen": 82})
        self.assertEqual(self.found(port="metrics"), {"first": 91, "chosen": 92})

    def test_registered(self) -> None:
        """
        An instance with named ports has its default port in its ID, and a watch of another port sees it come and go.
        """
        services = self.client.services
        watch = services.watch("web", port="metrics")

        async def serve() -> list[tuple[str, int]]:
            self.assertEqual(await anext(watch), [])
            async with services.registered("web", ports={"http": 80, "metrics": 90}):
                return [(one.id, one.port) for one in await anext(watch)]

        self.assertEqual(self.result(serve()), [("web-80", 90)])
        self.assertEqual(self.result(anext(watch)), [])

    def test_arguments(self) -> None:
        """The default must be one of the ports, and each port a number."""
        registered: Any = self.client.services.registered
        self.assertRaises(ValueError, registered, "web", 1, ports={"http": 80})
        self.assertIn("'ports'", str(self.assertRaises(TypeError, registered, "web", ports={"http": "80"})))
