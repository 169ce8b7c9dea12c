"""What the programs load at their start. Each module costs time at the start, and memory in every client agent."""

import ast
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import txconsul
from tests import slow
from tests.new_process import output_of
from txconsul.agent.server.endpoint_modules import MODULES
from txconsul.api.methods.all_methods import NOT_IMPORTED


def loaded_by(*modules):
    """The names of all modules that a new process has after it has imported these."""
    code = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    return set(output_of(code).split())


class LoadedModulesTests(SynchronousTestCase):
    @slow
    def test_client_agent(self):
        """The code of servers and for Envoys, HTTP/2 and protobuf are loaded only where they are needed."""
        loaded = loaded_by("txconsul.assembly.startup", "txconsul.assembly.startup_validation")
        self.assertIn("txconsul.agent.client_delegate", loaded)
        unwanted = {
            "txconsul.raft.runner",
            "txconsul.agent.server.server",
            "txconsul.features.envoy.resources",
            "hpack",
            "google.protobuf",
        }
        self.assertEqual(loaded & unwanted, set())

    @slow
    def test_running_client_agent(self):
        """A client agent with a data directory loads neither the state, nor Raft's stores, nor unused options."""
        code = """
import sys
from twisted.internet import reactor
from txconsul.configuration import AgentFlags, load
from txconsul.assembly.startup import assemble
from txconsul.assembly.startup_validation import validate_configuration
flags = AgentFlags(hcl=[f'bind_addr = "127.0.0.1" data_dir = "{sys.argv[1]}"'])
assemble(validate_configuration(load(flags, for_start=True), reactor), reactor, reactor.stop)
print(*sys.modules)
"""
        loaded = set(output_of(code, str(Path(self.mktemp()).absolute())).split())
        self.assertIn("txconsul.storage.directory", loaded)
        unwanted = {
            *MODULES,
            *NOT_IMPORTED,
            "automat",
            "twisted.internet.endpoints",
            "txconsul.agent.auto_config",
            "txconsul.agent.certificates.auto_encrypt",
            "txconsul.agent.certificates.automatic",
            "txconsul.configuration.host.sockaddr",
            "txconsul.features.calls.record",
            "txconsul.features.external_checks.share",
            "txconsul.agent.remote_exec",
            "txconsul.connect.discovery_chain",
            "txconsul.door.server_context",
            "txconsul.raft.autopilot",
            "txconsul.state.mesh.ca",
            "txconsul.state.mesh.intentions",
            "txconsul.state.peerings",
            "txconsul.state.schema.acl_tables",
            "txconsul.state.schema.gateways",
            "txconsul.state.schema.tables",
            "txconsul.state.store",
            "txconsul.storage.segments",
            "txconsul.records.watches.plan",
        }
        self.assertEqual(loaded & unwanted, set())

    @slow
    def test_ports(self):
        """An agent with a gRPC port loads the code for Envoys before its start, so no turn waits for that."""
        code = """
import sys
from twisted.internet import reactor
from txconsul.configuration import AgentFlags, load
from txconsul.assembly.startup import assemble
from txconsul.assembly.startup_validation import validate_configuration
flags = AgentFlags(hcl=[f'bind_addr = "127.0.0.1" data_dir = "{sys.argv[1]}"', "ports { grpc = 8502 }"])
assemble(validate_configuration(load(flags, for_start=True), reactor), reactor, reactor.stop)
print(*sys.modules)
"""
        loaded = output_of(code, str(Path(self.mktemp()).absolute())).split()
        for name in "xds_server", "call_logs", "proxies.proxy_sources", "proxies.registered_proxies":
            self.assertIn(f"txconsul.features.envoy.{name}", loaded)

    def test_all_methods(self):
        """Importing the modules in C{NOT_IMPORTED} adds no RPC method to C{METHODS}."""
        code = "from txconsul.api.methods.all_methods import METHODS as m; print(len(m))\n"
        code += f"import {', '.join(NOT_IMPORTED)}"
        before, after = output_of(f"{code}; print(len(m))").split()
        self.assertEqual(before, after)

    @slow
    def test_oidc(self):
        """
        Importing the server and the login command loads neither the OIDC provider nor the code for logins by browser.
        """
        loaded = loaded_by(
            "txconsul.agent.server.delegate", "txconsul.providers.factories", "txconsul.cli.commands.login"
        )
        self.assertEqual(loaded & {"txconsul.providers.oidc", "txconsul.cli.commands.acl.browser_login"}, set())

    @slow
    def test_unused_limits(self):
        """
        Importing the server loads C{door.rate_limits}, but not the modules for address limits, exemptions and limit
        entries.
        """
        loaded = loaded_by("txconsul.assembly.startup", "txconsul.agent.server.delegate")
        self.assertIn("txconsul.door.rate_limits", loaded)
        unwanted = {"door.address_limits", "door.limit_exemptions", "agent.listeners.limit_entries"}
        self.assertEqual(loaded & {f"txconsul.{name}" for name in unwanted}, set())

    @slow
    def test_endpoint_modules(self):
        """
        C{MODULES}, which servers load at their start, lists exactly the modules that endpoints and config entries
        import inside functions.
        """
        package = Path(txconsul.__file__).parent
        imported = {
            node.module
            for folder in ("api/methods", "records/config_entry")
            for path in (package / folder).rglob("*.py")
            for function in ast.walk(ast.parse(path.read_text()))
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
            for node in ast.walk(function)
            if isinstance(node, ast.ImportFrom)
        }
        self.assertEqual(imported, set(MODULES))

    @slow
    def test_zones(self):
        """Importing the server loads autopilot, but not its code for redundancy zones."""
        loaded = loaded_by("txconsul.agent.server.delegate", "txconsul.agent.server.gauges")
        self.assertIn("txconsul.leader.autopilot", loaded)
        self.assertNotIn("txconsul.raft.autopilot_zones", loaded)

    def test_command(self):
        """A command without TLS loads none of the slow modules of the standard library."""
        loaded = loaded_by("txconsul.cli.dispatch", "txconsul.cli.commands.kv.keys", "txconsul.cli.transport")
        self.assertIn("socket", loaded)
        self.assertEqual(loaded & {"ssl", "email", "inspect", "dataclasses", "twisted"}, set())
