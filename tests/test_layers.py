"""
Which packages may import which others: the architecture, as a test.

The table is the project's; `python -m tests.test_layers` prints it for the documentation.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

PACKAGE = Path(__file__).resolve().parent.parent / "txconsul"

#: Module (or package) of ours -> its layer. The longest name that fits counts.
LAYERS = {
    "txconsul": 0,  # the version
    "txconsul.records": 0,
    "txconsul.codec": 0,
    "txconsul.language": 0,
    "txconsul.interfaces": 0,
    "txconsul.metrics": 0,
    "txconsul.errors": 0,
    "txconsul.raft": 1,
    "txconsul.serf": 1,
    "txconsul.swim": 1,
    "txconsul.state": 1,
    "txconsul.acl": 1,
    "txconsul.caching": 1,
    "txconsul.watches": 1,
    "txconsul.connect": 1,
    "txconsul.xds": 1,
    "txconsul.http.body_reader": 1,
    "txconsul.http.parser": 1,
    "txconsul.http.request": 1,
    "txconsul.dns.message": 1,
    "txconsul.rpc.raft.decoding": 1,
    "txconsul.rpc.raft.encoding": 1,
    "txconsul.yamux.stream": 1,
    "txconsul.rpc.router": 1,
    "txconsul.yamux.session": 1,
    "txconsul.rpc.call": 1,
    "txconsul.net": 2,
    "txconsul.children": 2,
    "txconsul.storage": 2,
    "txconsul.process": 3,
    "txconsul.driver": 3,
    "txconsul.consensus": 3,
    "txconsul.gossip": 3,
    "txconsul.rpc": 3,
    "txconsul.endpoints": 4,
    "txconsul.http": 5,
    "txconsul.dns": 5,
    "txconsul.rpc_api.grpc_methods": 5,
    "txconsul.rpc_api.bodies": 5,
    "txconsul.rpc_api.config_entry_bodies": 5,
    "txconsul.rpc_api.forwarder": 5,
    "txconsul.rpc_api.methods": 5,
    "txconsul.rpc_api.endpoint": 5,
    "txconsul.rpc_api.remote_errors": 5,
    "txconsul.rpc_api.replies": 5,
    "txconsul.rpc_api.requests": 5,
    "txconsul.rpc_api.health_subscriptions": 5,
    "txconsul.agent": 6,
    "txconsul.leader": 6,
    "txconsul.providers": 6,
    "txconsul.proxy": 6,
    "txconsul.simulation": 6,
    "txconsul.testing": 6,
    "txconsul.cli": 6,
    "txconsul.client": 6,
    "txconsul.tap": 6,
    "txconsul.__main__": 6,
    "txconsul.gossip.tap": 6,
}

#: Packages of ours that a layer may import, beside itself.
MAY = {
    0: {0},
    1: {0},
    2: {0},
    3: {0, 1, 2, 3},
    4: {0, 4},
    5: {0, 4, 5},
    6: {0, 1, 2, 3, 4, 5, 6},
}

#: What a module may import beyond its layer's rule.
BEYOND = {
    "txconsul.xds": {"txconsul.connect"},
    "txconsul.serf": {"txconsul.swim"},
    "txconsul.state": {"txconsul.connect"},
    "txconsul.rpc.raft.decoding": {"txconsul.raft"},
    "txconsul.rpc.raft.encoding": {"txconsul.raft"},
    "txconsul.endpoints": {
        *("txconsul.acl", "txconsul.caching.entry", "txconsul.connect", "txconsul.driver"),
        *("txconsul.serf.coordinate", "txconsul.state"),
    },
    "txconsul.http": {"txconsul.driver", "txconsul.http.parser", "txconsul.http.request"},
    "txconsul.rpc_api.config_entry_bodies": {"txconsul.driver"},
    "txconsul.rpc_api.replies": {"txconsul.driver"},
    "txconsul.dns": {"txconsul.dns.message"},
}

#: Nothing that could do I/O, read the clock or use randomness.
IMPURE = {"time", "os", "socket", "asyncio", "select", "subprocess", "threading", "tempfile", "pathlib", "io"}
#: What the pure layers may import of others.
THIRD_PARTY = {
    0: {"msgspec", "msgpack", "zope", "google"},
    1: {"msgspec", "msgpack", "zope", "cryptography", "httptools"},
}


def modules() -> dict[str, Path]:
    """Every module of the package, by its dotted name."""
    found = {}
    for path in sorted(PACKAGE.rglob("*.py")):
        parts = path.relative_to(PACKAGE.parent).with_suffix("").parts
        found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


def package(module: str) -> str:
    """The package below C{txconsul} that a module is in; a module that is in none is its own."""
    return ".".join(module.split(".")[:2])


def layer(module: str) -> int:
    """The layer of a module of ours."""
    name = module
    while name not in LAYERS:
        name = name.rpartition(".")[0]
        if not name:
            raise AssertionError(f"{module} has no layer")
    if name == "txconsul" and module != "txconsul":
        raise AssertionError(f"{module} is in no room of the architecture: give it a layer")
    return LAYERS[name]


def _runs(node: ast.AST) -> Iterator[ast.AST]:
    """The statements in another one, without those below C{if TYPE_CHECKING:}, which are never run."""
    if isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING":
        return iter(node.orelse)
    inner = (ast.stmt, ast.excepthandler, ast.match_case)
    return (one for one in ast.iter_child_nodes(node) if isinstance(one, inner))


@cache
def imports(path: Path) -> list[tuple[str, int]]:
    """What a module imports when it runs, with line numbers; C{from a import b} is C{a.b}."""
    found: list[tuple[str, int]] = []
    waiting: list[ast.AST] = [ast.parse(path.read_text())]
    for node in waiting:
        waiting += _runs(node)
        if isinstance(node, ast.Import):
            found += [(alias.name, node.lineno) for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found += [(f"{node.module}.{alias.name}", node.lineno) for alias in node.names]
    return found


class LayerTests(SynchronousTestCase):
    """The import rules of the architecture."""

    def test_everyModuleHasALayer(self) -> None:
        """Every module belongs to a layer."""
        for module in modules():
            layer(module)

    def test_layersLookDown(self) -> None:
        """A module imports from its own package and from the layers that its layer may see, nothing else of ours."""
        known = modules()
        wrong = []
        for module, path in known.items():
            mine = layer(module)
            own = package(module)
            beyond = BEYOND.get(own, set()) | BEYOND.get(module, set())
            for name, line in imports(path):
                if not name.startswith("txconsul"):
                    continue
                target = name if name in known else name.rpartition(".")[0]
                if target == own or target.startswith(own + "."):
                    continue
                if layer(target) in MAY[mine] or any(target == one or target.startswith(one + ".") for one in beyond):
                    continue
                wrong.append(f"{path.name}:{line}: {module} (layer {mine}) imports {target} (layer {layer(target)})")
        self.assertEqual(wrong, [])

    def test_noCirclesBetweenPackages(self) -> None:
        """There are no import cycles between packages. A module outside of packages counts as one."""
        known = modules()
        imported: dict[str, dict[str, str]] = {}
        for module, path in known.items():
            own = package(module)
            for name, line in imports(path):
                target = package(name if name in known else name.rpartition(".")[0])
                if target.startswith("txconsul.") and target != own:
                    imported.setdefault(own, {})[target] = f"{module}:{line} imports {name}"
        try:
            TopologicalSorter(imported).prepare()
        except CycleError as error:
            circle = error.args[1][::-1]  # each package imports the one after it
            self.fail("\n".join(imported[one][other] for one, other in pairwise(circle)))

    def test_pureModulesArePure(self) -> None:
        """Layers 0 and 1 use no I/O, no clock and no randomness. They get these as arguments."""
        wrong = []
        for module, path in modules().items():
            mine = layer(module)
            if mine > 1:
                continue
            for name, line in imports(path):
                top = name.split(".")[0]
                if top in IMPURE:
                    wrong.append(f"{path.name}:{line}: {module} imports {name}")
                if top == "random" and name != "random.Random":
                    wrong.append(f"{path.name}:{line}: {module} imports {name}")
                ours = top == "txconsul" or top in sys.stdlib_module_names
                if not ours and top not in THIRD_PARTY[mine]:
                    wrong.append(f"{path.name}:{line}: {module} imports {name}")
        self.assertEqual(wrong, [])

    def test_onlyTheTopImportsTheReactor(self) -> None:
        """The reactor is imported where the program starts, and passed on from there."""
        wrong = []
        for module, path in modules().items():
            if module in (
                "txconsul.tap",
                "txconsul.gossip.tap",
                "txconsul.cli.commands.agent",
                "txconsul.cli.commands.mesh.proxy",
                "txconsul.client.event_loop",
                "txconsul.testing.server_program",
            ):
                continue
            for name, line in imports(path):
                if name == "twisted.internet.reactor":
                    wrong.append(f"{path.name}:{line}: {module}")
        self.assertEqual(wrong, [])

    def test_thePluginImportsNothingOfOurs(self) -> None:
        """Every run of twist reads the plugin's file: it must be cheap."""
        plugin = PACKAGE.parent / "twisted" / "plugins" / "txconsul_plugin.py"
        self.assertEqual([name for name, _ in imports(plugin) if name.startswith("txconsul")], [])

    def test_nothingImportsTheClient(self) -> None:
        """Programs that do not use the client do not load it. The plugin for endpoint strings loads it when called."""
        plugin = PACKAGE.parent / "twisted" / "plugins" / "txconsul_endpoint.py"
        self.assertNotIn("\nfrom txconsul", plugin.read_text())
        users = {
            package(module)
            for module, path in modules().items()
            if any(package(name) == "txconsul.client" for name, _ in imports(path))
        }
        self.assertEqual(users, {"txconsul.client"})

    def test_noShapelessNames(self) -> None:
        """No module has a name that fits everything."""
        shapeless = ("util", "common", "misc", "helper", "manager", "handler")
        wrong = [module for module in modules() if any(word in module.rpartition(".")[2] for word in shapeless)]
        self.assertEqual(wrong, [])

    def test_tourShowsTheTable(self) -> None:
        """The documentation has the table that C{python -m tests.test_layers} prints."""
        (tour,) = PACKAGE.parent.glob("docs/**/tour.md")
        self.assertIn(table(), tour.read_text())


def table() -> str:
    """The layers as a table for the documentation."""
    rows = ["| layer | modules | may import |", "|---|---|---|"]
    for number in sorted(MAY):
        names = [name.removeprefix("txconsul.") for name, one in LAYERS.items() if one == number and name != "txconsul"]
        below = ", ".join(str(one) for one in sorted(MAY[number]) if one != number) or "-"
        beyond = dict.fromkeys(", ".join(sorted(more)) for own, more in BEYOND.items() if LAYERS[own] == number)
        rows.append(f"| {number} | {', '.join(names)} | {below}{''.join('; ' + one for one in beyond)} |")
    return "\n".join(rows)


if __name__ == "__main__":
    print(table())
