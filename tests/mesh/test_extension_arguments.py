"""
Gives the table of all extensions' arguments to a real Envoy.

Each row becomes a listener in one file. Envoy accepts or rejects each listener separately, so one process is enough.
It also gets a request at each, since some values end the process only when they are used.
"""

import contextlib
import json
import re
import socket
from functools import partial
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.reading import content, envoy_reads
from tests.features.envoy.resources.snapshots import configuration, found, instance, known, reach
from tests.mesh.extension_arguments import PERCENT, Row, declared_arguments, rows
from tests.mesh.harness.envoy import envoy_program
from tests.mesh.wasm_module import MODULE
from tests.real.process import ProcessTestCase, until
from tests.waiting import DEADLINE_SECONDS
from txconsul.api.methods.mesh.entry_warnings import entry_warnings
from txconsul.basics.steps import finish
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, LISTENER
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from

PUBLIC = "public_listener:0.0.0.0:20000"
#: Why a listener stays closed although the write cannot know it: names and protocols depend on the proxy.
_DEPENDS_ON_PROXY = re.compile(rf"{PERCENT} is no upstream|for the filter \S+{PERCENT}|need a GrpcService")


def written(row: Row, protocol: str = "http") -> tuple[Any, list[str]]:
    """Return the required extension of a row as it is stored, or None if the write is refused, and the warnings."""
    extension = {"Name": row.name, "Required": True, "Arguments": row.arguments}
    entry: Any = entry_from(
        {"Kind": "service-defaults", "Name": "web", "Protocol": protocol, "EnvoyExtensions": [extension]}
    )
    try:
        entry.validate()
    except InvalidRequest:
        return None, []
    return entry.envoy_extensions[0], finish(entry_warnings(entry))


def standalone_listener(listener: Any, name: str) -> Any:
    """Return a public listener at a Unix socket, without what it needs an agent for: TLS and the intentions."""
    for chain in listener["filter_chains"]:
        del chain["transport_socket"]
    for filters in found(listener, "filters") + found(listener, "http_filters"):
        filters[:] = [one for one in filters if "config_discovery" not in one]
    for status in found(listener, "status_on_error"):
        status["code"] = status.pop("1")  # the table does not declare this field
    return {**listener, "@type": LISTENER, "name": name, "address": {"pipe": {"path": name}}}


def standalone_cluster(cluster: Any) -> Any:
    """Return a cluster without TLS, and without the instances that an agent would send."""
    if cluster.pop("eds_cluster_config", None):
        cluster["type"] = "STATIC"
    cluster.pop("transport_socket", None)
    return cluster


class TableTests(SynchronousTestCase):
    def test_complete(self) -> None:
        """
        The table of test values has a row for each declared argument of the extensions, except for HTTP settings of a
        gRPC service and gRPC settings of an HTTP service.
        """
        in_table = {(row.name, *[key for key in row.path if isinstance(key, str)]) for row in rows(1, "file")}
        unused = r"grpc_service\.(path_prefix|authorization_)|http_service\.(authority|initial_metadata)"
        missing = [".".join(path) for path in declared_arguments() - in_table]
        self.assertEqual([path for path in missing if not re.search(unused, path)], [])

    def test_usual(self) -> None:
        """
        Each extension is accepted with its usual arguments and without a warning. Only the unsupported Lambda extension
        is accepted with a warning.
        """
        for row in rows(1, "file"):
            if row.kind == "usual" and len(row.path) == 1:
                extension, warnings = written(row)
                self.assertEqual((bool(extension), bool(warnings)), (True, "lambda" in row.name), (str(row), warnings))


class EnvoyTests(ProcessTestCase):
    """Envoy accepts each row that is written without a warning, and no row ends its process."""

    def test_http(self) -> None:
        """No row makes the Envoy of an HTTP service fail without a warning."""
        self.check_table("http")

    def test_tcp(self) -> None:
        """No row makes the Envoy of a TCP service fail without a warning."""
        self.check_table("tcp")

    def check_table(self, protocol: str) -> None:
        program = envoy_program()
        refusing = socket.socket()  # it does not listen, so each call of an extension fails at once
        self.addCleanup(refusing.close)
        refusing.bind(("127.0.0.1", 0))
        for name in ("module", f"module{PERCENT}"):
            (self.directory / name).write_bytes(MODULE)
        names = self.write_configuration(refusing.getsockname()[1], protocol)
        envoy = self.run_program(program, "-c", "bootstrap.json", "--concurrency", "1", "--disable-hot-restart")
        envoy.wait_for("starting workers")
        rejected = dict(re.findall(r"(\d+\.socket): (.*)", envoy.output))
        unexpected = [
            f"{names[name]}: {why}" for name, why in rejected.items() if not written(names[name], protocol)[1]
        ]
        self.assertFalse(unexpected, "\n".join(unexpected))
        for name in sorted(names.keys() - rejected.keys()):
            until(partial(self.request, name), lambda: envoy.output)  # the workers may still be starting
            self.assertTrue(self.request(name), f"Envoy has ended at {names[name]}\n{envoy.output[-3000:]}")

    def write_configuration(self, port: int, protocol: str) -> dict[str, Row]:
        """Write Envoy's files for the rows that can be written, and return a row for the socket of each listener."""
        names, listeners, clusters, seen = {}, [], {}, set()
        db = reach(compiled("db", HTTP), instance("127.0.0.1"))
        for row in {repr(row.arguments): row for row in rows(port, str(self.directory / "module"), protocol)}.values():
            extension, warnings = written(row, protocol)
            if extension is None:
                continue
            proxy = known(db, envoy_extensions=(extension,), config={"protocol": protocol}, local_service_port=port)
            result = configuration(proxy)
            if result.closed:
                self.assertTrue(warnings or _DEPENDS_ON_PROXY.search(result.closed[0]), f"{row}: {result.closed}")
                continue
            for one in {*result.resources[CLUSTER].values()} - seen:
                seen.add(one)
                name = f"{one.name}_{len(clusters)}" if one.name in clusters else one.name
                clusters[name] = {**standalone_cluster(envoy_reads(CLUSTER, content(one))), "name": name}
            name = f"{len(names)}.socket"
            names[name] = row
            listener = envoy_reads(LISTENER, content(result.resources[LISTENER][PUBLIC]))
            listeners.append(standalone_listener(listener, str(self.directory / name)))
        (self.directory / "listeners.json").write_text(json.dumps({"resources": listeners}))
        bootstrap = {
            "node": {"id": "web", "cluster": "web"},
            "static_resources": {"clusters": [*clusters.values()]},
            "dynamic_resources": {
                "lds_config": {"path_config_source": {"path": str(self.directory / "listeners.json")}}
            },
        }
        (self.directory / "bootstrap.json").write_text(json.dumps(bootstrap))
        return names

    def request(self, name: str) -> bool:
        """Send a request, wait for the response or the connection's end, and return whether Envoy listens there."""
        with socket.socket(socket.AF_UNIX) as link:
            link.settimeout(DEADLINE_SECONDS)
            if link.connect_ex(str(self.directory / name)):
                return False
            with contextlib.suppress(ConnectionError):
                link.sendall(b"GET / HTTP/1.1\r\nhost: web\r\n\r\n")
                link.recv(1)
        return True
