"""A command that runs for long imports nothing of txconsul after its start, when an upgrade may have deleted it."""

import ast
import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, slow
from tests.sources import modules

#: The modules that the commands load at their start, without Twisted and with it.
BLOCKING = "cli.commands.lock cli.commands.watch cli.commands.exec cli.commands.top cli.commands.debug"
BLOCKING += " cli.commands.agent_control"
PROXY = "cli.commands.mesh.proxy cli.proxy.proxy cli.proxy.local_agent cli.proxy.registration agent.logs.formatting"
PROXY += " net.direct system.process.own_process system.reactor_types"

#: Why these modules may be imported inside a function. Use C{lazy import} for any other.
HARMLESS = {
    "only at the start": """
        cli.completion net.http_client.socket_tls net.http_client.tls_files net.http_client.proxy_handshake
        client.runtime.network net.memory
    """,
    "only in agents": """
        configuration.host.sockaddr language.template.functions language.endpoint_strings net.tls.curves
        records.acl.claim_warnings records.config_entry.envoy.extensions system.epoll_reactor
    """,
    "only in programs with an event loop, which load it at their start": "client.runtime.async_results",
    "only on Windows": "cli.windows.api cli.windows.child cli.windows.socket_reader",
}
PROGRAM = """
import importlib, sys
from txconsul.system.process.lazy_imports import resolve_lazy_imports

for name in ["cli.main", "cli.dispatch", *sys.argv[1:]]:
    importlib.import_module(f"txconsul.{name}")
resolve_lazy_imports()
print(*sys.modules)
"""


def loaded_by(names):
    command = [sys.executable, "-c", PROGRAM, *names.split()]
    return set(subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split())


def imports_in(path):
    """Yield the dotted names that a file imports anywhere."""
    for node in ast.walk(tree := ast.parse(path.read_text())):
        if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
            node.body.clear()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


@slow
class LateImportTests(SynchronousTestCase):
    def test_explained(self):
        """Each module of txconsul that a command's modules import, but have not loaded, is known to be harmless."""
        harmless = {f"txconsul.{name}" for names in HARMLESS.values() for name in names.split()}
        paths = modules()
        for names in BLOCKING, PROXY:
            loaded = loaded_by(names)
            files = [path for name, path in paths.items() if name in loaded and path.name != "__init__.py"]
            late = {name for path in files for name in imports_in(path) if name in paths} - loaded
            self.assertEqual(late - harmless, set())

    def test_withoutTwisted(self):
        """The blocking commands do not load Twisted for that, which would delay them."""
        self.assertNotIn("twisted", loaded_by(BLOCKING))
