"""Proxies share their queries, an update repeats only what a change touches, and a stream leaves nothing behind."""

import gc
from typing import Any
from weakref import ref

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT
from txconsul.features.envoy.proxies import upstreams
from txconsul.features.envoy.proxies.queries import Queries, SharedWatch
from txconsul.features.envoy.resources.output import Output
from txconsul.features.envoy.xds_stream import XDSStream


@slow
class SharedWorkTests(MeshTestCase):
    """A sidecar with the upstreams C{db} and C{api}."""

    def setUp(self) -> None:
        """Register it."""
        self.start()
        self.sidecar("db", "api")

    def record(self, class_: Any) -> list[Any]:
        """Return a list that gets a weak reference to each new instance of a class."""
        made: list[Any] = []
        initialize = class_.__init__

        def record(instance: Any, *arguments: Any) -> None:
            made.append(ref(instance))
            initialize(instance, *arguments)

        self.patch(class_, "__init__", record)
        return made

    def add_instance(self, service: str) -> None:
        """Register an instance at C{10.1.0.1}."""
        fields = {"Service": service, "Port": 1, "Connect": {"Native": True}}
        self.ask("PUT", "catalog/register", {"Node": "n", "Address": "10.1.0.1", "Service": fields})
        self.cluster.advance(1)

    def test_sharedQueries(self) -> None:
        """A second stream with the same token starts no query, and gets changes after the first has ended."""
        watches = self.record(SharedWatch)
        _, first = self.connect()
        count = len(watches)
        second, _ = self.connect()
        self.assertEqual(len(watches), count)
        first.ended.addErrback(lambda _: None).cancel()
        self.add_instance("db")
        self.assertIn("10.1.0.1", str(second.has[ENDPOINT]))

    def test_oneUpstream(self) -> None:
        """A new instance of C{db} makes the proxy resolve only that upstream again, and not C{api}."""
        self.connect()
        resolved: list[str] = []
        resolve = upstreams.resolve_target

        def record(queries: Queries, target: Any, *more: str) -> Any:
            resolved.append(target.service)
            return resolve(queries, target, *more)

        self.patch(upstreams, "resolve_target", record)
        self.add_instance("db")
        self.assertEqual({*resolved}, {"db"})

    def test_noCycles(self) -> None:
        """
        After Envoy disconnects and its service is deregistered, the objects of its stream are freed, even though
        C{gc.freeze} has frozen them.
        """
        made = [self.record(class_) for class_ in (XDSStream, Queries, SharedWatch, Output)]
        self.connect()
        self.add_instance("db")
        gc.freeze()
        self.addCleanup(gc.unfreeze)
        self.disconnect()
        self.ask("PUT", "agent/service/deregister/web")
        self.cluster.advance(1)
        gc.collect()
        self.assertTrue(all(made))
        self.assertEqual([alive for references in made for reference in references if (alive := reference())], [])
