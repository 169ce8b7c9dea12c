"""From words to a command: help, versions, unknown names, exit statuses."""

import json
import re
import subprocess
import sys
from io import BytesIO
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

import txconsul
from tests.cli.invoking import FakeAgent, invoke
from txconsul.cli import command_table as commands
from txconsul.cli.arguments import MANY
from txconsul.cli.command_table import COMMANDS, CommandRow
from txconsul.cli.dispatch import dispatch

#: Where the package is, so that a new process finds it.
ROOT = Path(txconsul.__file__).parent.parent


class Probe:
    """A command for the tests: its status is the number of its arguments."""

    help = "Usage: txconsul probe"
    flags = ()
    arguments = MANY

    def __call__(self, name: str, arguments: list[str], *_: object) -> int:
        return len(arguments)


probe = Probe()
TABLE = {
    **COMMANDS,
    ("probe",): CommandRow("For tests", f"{__name__}:probe"),
    ("probe", "deep"): CommandRow("For tests, deeper", f"{__name__}:probe"),
    ("probe", "deep", "deeper"): CommandRow("For tests, deepest", f"{__name__}:probe"),
}


def status_of(*words: str) -> int:
    """The exit status of words against the table with the probes."""
    return dispatch(words, {}, BytesIO(), BytesIO(), BytesIO(), FakeAgent().connect, TABLE)


class NamingTests(SynchronousTestCase):
    """Which words are the command's name, and which its arguments."""

    def test_longestNameCounts(self) -> None:
        """
        The longest run of leading words that names a command selects it, and the other words are its arguments. The
        test commands exit with the number of their arguments.
        """
        self.assertEqual(status_of("probe", "deep", "deeper"), 0)
        self.assertEqual(status_of("probe", "deep", "other", "deeper"), 2)
        self.assertEqual(status_of("probe", "other", "deep", "x"), 3)

    def test_flagsEndTheName(self) -> None:
        """A word behind a flag is no part of the name."""
        self.assertEqual(status_of("probe", "-x", "deep"), 2)

    def test_wordsWithSpacesAreArguments(self) -> None:
        """An argument with spaces is never part of the name, nor is an empty one."""
        self.assertEqual(status_of("probe", "deep deeper"), 1)
        self.assertEqual(status_of("probe", "", "deep"), 2)

    def test_dashesEndTheSearch(self) -> None:
        """Words behind two dashes are not a command's name."""
        self.assertEqual(status_of("--", "probe"), 127)

    def test_helpBehindDashesIsAnArgument(self) -> None:
        """Behind two dashes -h is an argument like any other."""
        self.assertEqual(status_of("probe", "--", "-h"), 2)

    @given(
        st.lists(st.sampled_from(["probe", "deep", "deeper", "-h", "-x", "--", "", "a b", "kv", "-v", "x"]), max_size=6)
    )
    def test_everyLineEnds(self, words: list[str]) -> None:
        """Any words lead to a valid exit status."""
        self.assertIn(status_of(*words), range(128))


class HelpTests(SynchronousTestCase):
    """The output stream and exit status of help."""

    def test_nothingAskedIsAnError(self) -> None:
        """Without words the list of commands goes to standard error, with 127."""
        outcome = invoke()
        self.assertEqual((outcome.status, outcome.out), (127, b""))
        self.assertIn("Available commands are:", outcome.err)

    def test_helpAlone(self) -> None:
        """-h, -help and --help show the list of commands on standard output."""
        for word in ("-h", "-help", "--help"):
            outcome = invoke(word)
            self.assertEqual((outcome.status, outcome.err), (0, ""))
            self.assertIn(b"    kv ", outcome.out)

    def test_noEnterpriseFlags(self) -> None:
        """No command's help lists the flags for namespaces and partitions."""
        pages = {name: invoke(*name, "-h").out for name, row in COMMANDS.items() if row.target}
        self.assertEqual([name for name, page in pages.items() if re.search(rb"\s-(namespace|partition)\b", page)], [])

    def test_unknownCommand(self) -> None:
        """An unknown command ends with 127, even when its help is asked for."""
        for words in (["frobnicate"], ["frobnicate", "-h"]):
            outcome = invoke(*words)
            self.assertEqual((outcome.status, outcome.out), (127, b""))

    def test_misspelled(self) -> None:
        """The error for an unknown command names it, and the one with the most similar name."""
        for words, text in {
            ("sevices",): 'There is no command "sevices"; did you mean "services"?\n',
            ("kv", "putt", "a"): 'There is no command "kv putt"; did you mean "kv put"?\n',
            ("intention", "del"): 'There is no command "intention del"; did you mean "intention delete"?\n',
            ("kv", "frobnicate"): 'There is no command "kv frobnicate"\n',
        }.items():
            self.assertTrue(invoke(*words).err.startswith(text), words)

    def test_flagsBehindArguments(self) -> None:
        """A flag that stands where only arguments do is named when the command fails."""
        outcome = invoke("kv", "get", "a", "-detailed", "--stale=true", "-x")
        self.assertEqual(outcome.status, 1)
        self.assertIn("Flags have to stand before the arguments and other words: -detailed --stale.", outcome.err)

    def test_groupAlone(self) -> None:
        """A group without one of its subcommands shows its help as an error."""
        for words in (["kv"], ["kv", "frobnicate"], ["snapshot"]):
            outcome = invoke(*words)
            self.assertEqual((outcome.status, outcome.out), (1, b""))
            self.assertIn("Subcommands:\n    ", outcome.err)

    def test_helpOfProgram(self) -> None:
        """A help flag behind a program's name does not keep the command from contacting the agent."""
        for line in ("lock a ./dump", "lock -n 2 a -- ./dump", "exec df", "watch -type nodes ./dump x"):
            for word in ("-h", "-help", "--help"):
                outcome = invoke(*line.split(), word, "db1")
                self.assertEqual((outcome.status, outcome.out), (1, b""), line)
                self.assertIn("Error querying Consul agent", outcome.err)

    def test_helpBeforeProgram(self) -> None:
        """A help flag before a program's name, or in its place, prints the command's help."""
        for line in ("lock -h a b", "lock -timeout 5s -h", "lock a -h", "-h lock a b", "exec --help", "watch -key -h"):
            outcome = invoke(*line.split())
            self.assertEqual((outcome.status, outcome.out[:6]), (0, b"Usage:"), line)

    def test_wrongFlagBeforeProgram(self) -> None:
        """A wrong or misplaced flag is an error, even if the program has a help flag."""
        for line in ("lock -timeot=5s a ./dump -h db1", "lock a -timeout=5s ./dump -h db1"):
            outcome = invoke(*line.split())
            self.assertEqual((outcome.status, "-timeo" in outcome.err.splitlines()[0]), (1, True), line)

    def test_helpAnywhere(self) -> None:
        """A help flag prints the command's help whether it stands before the name, after it, or after an argument."""
        for words in (["kv", "get", "-h"], ["-h", "kv", "get"], ["kv", "get", "key", "--help"]):
            outcome = invoke(*words)
            self.assertEqual((outcome.status, outcome.err), (0, ""))
            self.assertTrue(outcome.out.startswith(b"Usage: txconsul kv get"), outcome.out)

    def test_flagsBeforeTheCommand(self) -> None:
        """A flag before the command's name is an error that shows the command's help."""
        outcome = invoke("-stale", "kv", "get", "a")
        self.assertEqual((outcome.status, outcome.out), (1, b""))
        self.assertIn("Usage: txconsul kv get", outcome.err)

    def test_everyCommandHasHelp(self) -> None:
        """Each command and group has a help text that begins with its name, in 80 columns and without tabs."""
        for name in COMMANDS:
            outcome = invoke(*name, "-h")
            shown = outcome.out.decode()
            self.assertEqual(outcome.status, 0)
            self.assertRegex(shown, f"^(Usage: .*\n)?Usage: txconsul {' '.join(name)}")
            self.assertNotIn("\t", shown)
            self.assertLessEqual(max(map(len, shown.splitlines())), 80, name)

    def test_hints(self) -> None:
        """A mistyped command or flag gets the nearest one, and a word that is like none gets no hint."""
        for words, meant in (
            ("kv gte", "kv get"),
            ("list-peers", "operator raft list-peers"),
            ("docter", "doctor"),
            ("kv get -recurs a", "-recurse"),
            ("kv get -Stale a", "-stale"),
            ("kv get -colour a", ""),
            ("colour", ""),
        ):
            hint = invoke(*words.split()).err.splitlines()[0].partition("; did you mean ")[2]
            self.assertEqual(hint, meant and f'"{meant}"?', words)

    def test_sections(self) -> None:
        """A command's help lists the HTTP API options, beginning with C{-ca-file}, before the command's own options."""
        lines = invoke("kv", "get", "-h").out.decode().splitlines()
        flags = [line for line in lines if line.startswith("  -")]
        agent, own = lines.index("HTTP API Options"), lines.index("Command Options")
        self.assertLess(agent, own)
        self.assertLess(lines.index("  -token=<value>"), own)
        self.assertLess(own, lines.index("  -separator=<string>"))
        self.assertEqual(flags[0], "  -ca-file=<value>")

    def test_groupTableHasNoStatusOfItsOwn(self) -> None:
        """The marker C{SHOW_HELP} is outside 0 to 255, so that it cannot be mistaken for an exit status."""
        self.assertNotIn(commands.SHOW_HELP, range(256))


class VersionTests(SynchronousTestCase):
    """txconsul version."""

    def test_everyForm(self) -> None:
        """version, -v, -version and --version print the same."""
        shown = {invoke(word).out for word in ("version", "-v", "-version", "--version")}
        self.assertEqual(len(shown), 1)
        self.assertTrue(shown.pop().startswith(b"Consul v1.21.4\n"))

    def test_json(self) -> None:
        """-format=json shows the protocols as numbers."""
        found = json.loads(invoke("version", "-format=json").out)
        self.assertEqual(found["RPC"], {"Default": 2, "Min": 2, "Max": 3})

    def test_unknownFormat(self) -> None:
        """C{version -format=yaml} exits with 1 and reports an unknown format."""
        outcome = invoke("version", "-format=yaml")
        self.assertEqual((outcome.status, outcome.err), (1, "Unknown format: yaml\n"))


class ProcessTests(SynchronousTestCase):
    """The program in a process of its own."""

    def test_importsAreFew(self) -> None:
        """C{version} and C{kv get} without TLS import none of C{twisted}, C{ssl}, C{http} and C{msgspec}."""
        script = (
            "import sys; sys.argv = ['txconsul', *sys.argv[1:]]\n"
            "from txconsul.cli.main import run\n"
            "status = run()\n"
            "print(sorted({name.partition('.')[0] for name in sys.modules} & {'twisted', 'ssl', 'http', 'msgspec'}))\n"
            "sys.exit(status)"
        )
        for words, status, loaded in (
            (["version"], 0, "[]"),
            (["kv", "get", "-http-addr=unix:///nonexistent/socket", "a"], 1, "[]"),
        ):
            done = subprocess.run(
                [sys.executable, "-c", script, *words], capture_output=True, text=True, check=False, cwd=ROOT
            )
            self.assertEqual((done.returncode, done.stdout.splitlines()[-1]), (status, loaded), done.stderr)

    def test_closedPipeEndsQuietly(self) -> None:
        """If the reader of the output has ended, the program ends without a traceback."""
        script = "import os, sys; r, w = os.pipe(); os.close(r); os.dup2(w, 1)\n"
        script += "sys.argv = ['txconsul', 'version']\nfrom txconsul.cli.main import run\nsys.exit(run())"
        done = subprocess.run([sys.executable, "-c", script], stderr=subprocess.PIPE, text=True, check=False, cwd=ROOT)
        self.assertEqual((done.returncode, done.stderr), (141, ""))
