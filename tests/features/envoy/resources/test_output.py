"""Parts are built once, shared, and fail alone."""

from collections.abc import Iterator
from typing import Any
from weakref import WeakValueDictionary

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.snapshots import DB, LEAF, ROOTS, instance, known, reach
from txconsul.basics.steps import Steps, finish
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, SECRET
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources import output
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.output import Output, SharedParts
from txconsul.features.envoy.resources.resource import Resource, encode_resource
from txconsul.records.mesh.intentions import Intention


def fail(out: Output, error: Exception) -> None:
    """Fail after a part of the work."""
    out.add(CLUSTER, {"name": "half"})
    raise error


def count_to(out: Output, last: int, counted: Any) -> Steps[int]:
    """Take some steps."""
    for number in range(last):
        counted(number)
        yield
    return last


class OutputTests(SynchronousTestCase):
    """See L{Output}."""

    def setUp(self) -> None:
        """Record which resources are encoded."""
        self.shared: SharedParts = WeakValueDictionary()
        self.encoded: list[tuple[str, str]] = []

        def record(url: str, message: Any, authorizes: bool) -> Resource:
            resource = encode_resource(url, message, authorizes=authorizes)
            self.encoded.append((url, resource.name))
            return resource

        self.patch(output, "encode_resource", record)

    def configure(self, snapshot: ConfigSnapshot, earlier: Output | None = None) -> Output:
        """Update a proxy."""
        self.encoded.clear()
        out = Output(snapshot.proxy.options, self.shared, earlier)
        finish(snapshot.configure(out))
        out.finish()
        return out

    def test_onlyWhatChanges(self) -> None:
        """
        An update encodes only the affected resource again: the endpoints for a changed instance, the public listener
        for a new intention, and the secret for a renewed certificate.
        """
        api = reach(compiled("api", HTTP), instance("10.0.0.1"), local_bind_port=9001)
        snapshot = known(api, reach(compiled("db", HTTP)))
        out = self.configure(snapshot)
        changes: list[tuple[dict[str, Any], object]] = [
            ({"upstreams": [api, reach(compiled("db", HTTP), instance("10.0.0.2"))]}, (ENDPOINT, DB)),
            ({"intentions": [Intention(source_name="a", action="allow")]}, (LISTENER, "public_listener:0.0.0.0:20000")),
            ({"leaf": replace(LEAF, cert_pem="NEW")}, (SECRET, "leaf")),
        ]
        for change, resource in changes:
            snapshot = replace(snapshot, **change)
            out = self.configure(snapshot, out)
            self.assertEqual(self.encoded, [resource])

    def test_rotation(self) -> None:
        """New roots change no listener and no cluster."""
        snapshot = known(reach(compiled("db")))
        rotated = replace(snapshot, proxy=replace(snapshot.proxy, roots=replace(ROOTS, roots=ROOTS.roots[:1])))
        before, after = (self.configure(one).finish().resources for one in (snapshot, rotated))
        self.assertEqual([url for url in before if before[url] != after[url]], [SECRET])

    def test_shared(self) -> None:
        """
        A second proxy with the same upstream encodes only its own listener for it. The shared parts are freed once no
        proxy uses them.
        """
        first = self.configure(known(reach(compiled("db", HTTP), instance("10.0.0.1"))))
        second = self.configure(known(reach(compiled("db", HTTP), instance("10.0.0.1"), local_bind_port=9001)))
        self.assertEqual([name for _, name in self.encoded if name.startswith("db")], ["db:127.0.0.1:9001"])
        del first, second
        self.assertEqual(len(self.shared), 0)

    def test_sharedWhileBuilt(self) -> None:
        """
        If two proxies need the same part while it is being built, each step runs only once, even if the first proxy
        gives up. If all give up, the next one starts from the beginning.
        """
        counted: list[int] = []

        def start() -> Any:
            steps: Iterator[None] = Output(known().proxy.options, self.shared).part_in_steps(
                count_to, "", 3, counted.append
            )
            next(steps)
            return steps

        first, second = start(), start()
        first.close()
        self.assertEqual((finish(second), counted), (3, [0, 1, 2]))
        start().close()
        self.assertEqual((finish(start()), counted[3:]), (3, [0, 0, 1, 2]))

    def test_errors(self) -> None:
        """
        A part that raises an error is left out completely, and the others stay. L{BadSetting} is reported as a user's
        problem, and any other exception as a fault of the program.
        """
        out = Output(known().proxy.options, self.shared)
        out.part(fail, "a", BadSetting("too large"))
        ours = {repr(error): error for error in (KeyError(), IndexError(), ZeroDivisionError(), ValueError("ours"))}
        for name, error in ours.items():
            out.part(fail, name, error)
        out.add(CLUSTER, {"name": "misspelled", "conect_timeout": "1s"})
        out.add(CLUSTER, {"name": "other"})
        result = out.finish()
        self.assertEqual([*result.resources[CLUSTER]], ["other"])
        self.assertEqual(result.problems, ["a is left out: invalid value: too large"])
        self.assertIsInstance(result.faults.pop("Cluster misspelled"), TypeError)
        self.assertEqual(result.faults, ours)
