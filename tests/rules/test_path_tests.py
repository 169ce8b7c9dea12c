"""Only "not found" means that a path is missing. Python's own tests of a path return False after every error."""

import ast
import re

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import modules

#: The modules that may use the tests of C{os.path}, by the reason.
MAY_HIDE_ERRORS = {
    "the next step uses the path, and reports the error": """
        agent.lifecycle.auto_reload_config agent.secure.given_invitation cli.commands.debug cli.commands.login
        cli.commands.operator.export_for_consul cli.commands.tls.create cli.files configuration.own_files
        configuration.sources configuration.validation embedding net.direct net.http_client.tls_files
        system.process.child_processes
    """,
    "it looks for something that this user can use": """
        agent.aws_session agent.monitoring.lost_files assembly.start_remedies cli.commands.mesh.envoy
        cli.completion_install configuration.host.info configuration.merged_values system.process.plugin_loading
        system.authorities system.owners system.private_files api.ui.files api.ui.own_files
    """,
    "a test has made the path": "testing.contracts.networks testing.contracts.transports testing.cut_transport",
}


def hiding_tests(source):
    """Yield the tests of a path that hide errors. Those of an C{entry} of C{os.scandir} do not."""
    if not re.search(r"\.(l?exists|is_?file|is_?dir)\b", source):
        return
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(ast.Attribute(ast.Name("os"), "path"), "exists" | "lexists" | "isfile" | "isdir"):
                yield ast.unparse(node)
            case ast.Attribute(owner, "is_file" | "is_dir" as name) if ast.unparse(owner) != "entry":
                yield name
            case ast.Call(ast.Attribute(_, "exists"), []):
                yield "exists"


class PathTestTests(SynchronousTestCase):
    def test_package(self):
        """The package tests paths with C{txconsul.system.paths}, except in the listed modules."""
        listed = {f"txconsul.{name}" for names in MAY_HIDE_ERRORS.values() for name in names.split()}
        wrong = [
            f"{module} uses {name}"
            for module, path in modules().items()
            if module.startswith("txconsul.")
            for name in hiding_tests(path.read_text())
            if not (module in listed and name.startswith("os.path."))
        ]
        self.assertEqual(wrong, [], "use txconsul.system.paths, and handle its OSError")

    def test_search(self):
        """Each form is found."""
        source = "self.path.exists(); filter(Path.is_file, x); a.is_dir(); os.path.isdir(a); entry.is_dir(); b.exists"
        self.assertCountEqual(hiding_tests(source), ["exists", "is_file", "is_dir", "os.path.isdir"])
