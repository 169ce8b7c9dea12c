"""C{txconsul plugins}."""

import json
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from twisted import plugins

MODULE = """
from twisted.plugin import IPlugin
from zope.interface import implementer
from txconsul.interfaces import ITransportProvider

@implementer(IPlugin, ITransportProvider)
class Incomplete:
    def __init__(self, name):
        self.name = name

class Complete(Incomplete):
    def network(self, options, below, context):
        return below

good = alias = Complete("good")
second, incomplete = Complete("direct"), Incomplete("incomplete")
"""


class PluginsTests(SynchronousTestCase):
    """With the built-in plugins, and with a directory of others."""

    def install(self) -> Path:
        directory = Path(self.mktemp()).absolute()
        directory.mkdir(parents=True)
        (directory / "listed_transports.py").write_text(MODULE)
        (directory / "unimportable.py").write_text("import no_such_library")
        self.patch(plugins, "__path__", [*plugins.__path__, str(directory)])
        self.addCleanup(sys.modules.pop, "twisted.plugins.listed_transports", None)
        return directory

    def test_builtIn(self) -> None:
        """Plugins of several kinds are listed."""
        outcome = invoke("plugins")
        self.assertEqual(outcome.status, 0)
        self.assertRegex(outcome.out.decode(), r"\ntransport +direct +twisted.plugins.txconsul_transports +ok\n")
        self.assertRegex(outcome.out.decode(), r"\naddress provider +aws ")

    def test_problems(self) -> None:
        """
        C{plugins} marks a broken plugin, a module that cannot be imported, and a plugin whose name is taken, and exits
        with 2.
        """
        self.install()
        outcome = invoke("plugins", "-format=json")
        rows = [row for row in json.loads(outcome.out) if row["Module"].endswith(("listed_transports", "unimportable"))]
        self.assertEqual(
            (outcome.status, [(row["Name"], row["Module"].split(".")[-1], row["Problem"][:8]) for row in rows]),
            (
                2,
                [
                    ("direct", "listed_transports", "not used"),
                    ("good", "listed_transports", ""),
                    ("incomplete", "listed_transports", "broken: "),
                    ("-", "unimportable", "broken: "),
                ],
            ),
        )
        self.assertIn("no_such_library", rows[-1]["Problem"])

    def test_absent(self) -> None:
        """Each mistake that hides a plugin is explained. No cache is written, which only root might be allowed to."""
        directory = self.install()
        classes = MODULE.partition("good =")[0]
        for name, code in (
            ("only_class", classes),
            ("no_marker", classes.replace("(IPlugin, ", "(") + "mine = Complete('mine')"),
        ):
            (directory / f"{name}.py").write_text(code)
            self.addCleanup(sys.modules.pop, f"twisted.plugins.{name}", None)
        (package := directory / "site/twisted/plugins").mkdir(parents=True)
        (package / "__init__.py").touch()
        self.patch(sys, "path", [*sys.path, str(directory / "site")])
        output = invoke("plugins").out.decode()
        self.assertRegex(output, "only_class +not found: Complete is a class")
        self.assertRegex(output, "mine .*no_marker +not found: mine does not provide IPlugin")
        self.assertRegex(output, "site/twisted/plugins +not found: .*__init__.py")
        self.assertFalse((directory / "dropin.cache").exists())

    def test_validateNamesUnimportableModule(self) -> None:
        """
        The error of C{validate} about an unknown transport names a plugin module that cannot be imported, since the
        transport may be in it.
        """
        file = self.install() / "agent.hcl"
        file.write_text('data_dir = "data"\nbind_addr = "127.0.0.1"\ntransports { lan = "mine" }')
        outcome = invoke("validate", str(file))
        self.assertEqual(outcome.status, 1)
        self.assertIn("unknown transport 'mine'; twisted.plugins.unimportable cannot be imported", outcome.err)
