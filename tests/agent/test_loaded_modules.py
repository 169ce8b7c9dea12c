"""What the programs load at their start. Each module costs time at the start, and memory in every client agent."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import txconsul
from txconsul.agent.server.endpoint_modules import MODULES
from txconsul.endpoints.methods import NOT_IMPORTED


def loaded_by(*modules):
    """The names of all modules that a new process has after it has imported these."""
    code = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    return set(output_of(code).split())


def output_of(code, *arguments, stderr=None):
    """Run code in a new process, and return what it prints."""
    root = Path(txconsul.__file__).parent.parent
    return subprocess.check_output([sys.executable, "-c", code, *arguments], cwd=root, text=True, stderr=stderr)


class LoadedModulesTests(SynchronousTestCase):
    def test_client_agent(self):
        """The code of servers and for Envoys, HTTP/2 and protobuf are loaded only where they are needed."""
        loaded = loaded_by("txconsul.agent.lifecycle.startup", "txconsul.agent.lifecycle.startup_validation")
        self.assertIn("txconsul.agent.client_delegate", loaded)
        unwanted = {"txconsul.consensus", "txconsul.agent.server.server", "txconsul.xds", "hpack", "google.protobuf"}
        self.assertEqual(loaded & unwanted, set())

    def test_running_client_agent(self):
        """A client agent with a data directory loads neither the state, nor Raft's stores, nor unused options."""
        code = """
import sys
from txconsul.system.twisted_imports import import_twisted
import_twisted()
from twisted.internet import reactor
from txconsul.configuration import AgentFlags, load
from txconsul.agent.lifecycle.startup import assemble
from txconsul.agent.lifecycle.startup_validation import validate_configuration
flags = AgentFlags(hcl=[f'bind_addr = "127.0.0.1" data_dir = "{sys.argv[1]}"'])
assemble(validate_configuration(load(flags, for_start=True), reactor), reactor, reactor.stop)
print(*sys.modules)
"""
        loaded = set(output_of(code, str(Path(self.mktemp()).absolute())).split())
        self.assertIn("txconsul.storage.directory", loaded)
        unwanted = {
            *MODULES,
            *NOT_IMPORTED,
            "asyncio",
            "http.cookiejar",
            "ssl",
            "twisted.internet.endpoints",
            "txconsul.agent.auto_config",
            "txconsul.agent.certificates.auto_encrypt",
            "txconsul.agent.certificates.automatic",
            "txconsul.configuration.host.sockaddr",
            "txconsul.agent.external_checks",
            "txconsul.agent.remote_exec",
            "txconsul.connect.discovery_chain",
            "txconsul.door.server_context",
            "txconsul.raft.autopilot",
            "txconsul.state.schema.gateways",
            "txconsul.state.schema.tables",
            "txconsul.state.store",
            "txconsul.storage.segments",
            "txconsul.watches.plan",
        }
        self.assertEqual(loaded & unwanted, set())

    def test_agent_command(self):
        """Nothing that the program imports for an agent loads Twisted with asyncio."""
        code = "import sys; from txconsul.__main__ import run; run(); print(*sys.modules)"
        loaded = set(output_of(code, "agent", "-no-such-flag", stderr=subprocess.DEVNULL).split())
        self.assertIn("twisted.internet.defer", loaded)
        self.assertNotIn("asyncio", loaded)

    def test_substitutes(self):
        """After Twisted is imported without asyncio and cookies, both libraries work, also with Twisted."""
        code = """
from txconsul.system.twisted_imports import import_twisted
import_twisted()
from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.python import compat
import warnings; warnings.simplefilter("ignore")
async def double(number):
    return 2 * await succeed(number)
async def main():
    loop = asyncio.get_running_loop()
    print(await Deferred.fromFuture(loop.create_task(asyncio.sleep(0, 3))).asFuture(loop))
maybeDeferred(double, 1).addCallback(print)
import asyncio, http.cookiejar
asyncio.run(main())
print(issubclass(asyncio.Task, asyncio.Future), compat.cookielib.Cookie is http.cookiejar.Cookie)
"""
        self.assertEqual(output_of(code).split(), ["2", "3", "True", "True"])

    def test_other_use_of_asyncio(self):
        """If a Twisted uses asyncio's classes outside of annotations, that fails, during its import or later."""
        code = """
import sys
from importlib.machinery import SourceFileLoader
from txconsul.system.twisted_imports import import_twisted
def attempt(module, *uses):
    for use in uses:
        try:
            print(eval(use, vars(module)))
        except Exception as error:
            print(type(error).__name__)
load = SourceFileLoader.exec_module
def load_and_use(self, module):
    load(self, module)
    if module.__name__ == "twisted.internet.defer":
        exec("def annotated(loop: AbstractEventLoop) -> Future[int]: ...", vars(module))
        attempt(module, "isinstance(Deferred(), Future)", "issubclass(int, AbstractEventLoop)", "Future()")
SourceFileLoader.exec_module = load_and_use
import_twisted()
attempt(sys.modules["twisted.internet.defer"], "int is Future", "int is AbstractEventLoop")
"""
        self.assertEqual(output_of(code).split(), ["TypeError"] * 3 + ["NameError"] * 2)

    def test_all_methods(self):
        """The modules that the table of methods leaves out declare none."""
        code = f"from txconsul.endpoints.methods import METHODS as m; print(len(m)); import {', '.join(NOT_IMPORTED)}"
        before, after = output_of(f"{code}; print(len(m))").split()
        self.assertEqual(before, after)

    def test_oidc(self):
        """A server without such an auth method loads none of its provider, nor does a login with a bearer token."""
        loaded = loaded_by(
            "txconsul.agent.server.delegate", "txconsul.providers.factories", "txconsul.cli.commands.login"
        )
        self.assertEqual(loaded & {"txconsul.providers.oidc", "txconsul.cli.commands.acl.browser_login"}, set())

    def test_unused_limits(self):
        """A server loads the code of limits with the first limit."""
        loaded = loaded_by("txconsul.agent.lifecycle.startup", "txconsul.agent.server.delegate")
        self.assertIn("txconsul.door.rate_limits", loaded)
        unwanted = {"door.limits.addresses", "door.limits.exemptions", "agent.listeners.limit_entries"}
        self.assertEqual(loaded & {f"txconsul.{name}" for name in unwanted}, set())

    def test_endpoint_modules(self):
        """Servers load at their start each module that an endpoint or a config entry imports inside a function."""
        package = Path(txconsul.__file__).parent
        imported = {
            node.module
            for folder in ("endpoints", "records/config_entry")
            for path in (package / folder).rglob("*.py")
            for function in ast.walk(ast.parse(path.read_text()))
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
            for node in ast.walk(function)
            if isinstance(node, ast.ImportFrom)
        }
        self.assertEqual(imported, set(MODULES))

    def test_zones(self):
        """A server loads the code of redundancy zones only when they are used."""
        loaded = loaded_by("txconsul.agent.server.delegate", "txconsul.agent.server.gauges")
        self.assertIn("txconsul.leader.autopilot", loaded)
        self.assertNotIn("txconsul.raft.autopilot_zones", loaded)

    def test_command(self):
        """A command without TLS loads none of the slow modules of the standard library."""
        loaded = loaded_by("txconsul.cli.dispatch", "txconsul.cli.commands.kv.keys", "txconsul.cli.transport")
        self.assertIn("socket", loaded)
        self.assertEqual(loaded & {"ssl", "email", "inspect", "dataclasses", "twisted"}, set())
