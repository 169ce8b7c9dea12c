"""Completion in shells: the words, and the shells' files."""

import json
import os
import shutil
from threading import Event
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli import completion
from txconsul.cli.completion import completion_output, completions


def agent() -> FakeAgent:
    """An agent with two services, two nodes and some keys."""
    nodes = json.dumps([{"Node": "db-1"}, {"Node": "web-1"}])
    return FakeAgent(
        {
            "GET /v1/catalog/services": answer('{"web": [], "db": ["x"]}'),
            "GET /v1/catalog/nodes": answer(nodes),
            "GET /v1/kv/sh?keys=&separator=%2F": answer('["shop/"]'),
            "GET /v1/kv/shop/?keys=&separator=%2F": answer('["shop/a:b", "shop/cart"]'),
            "GET /v1/kv/shop/a:?keys=&separator=%2F": answer('["shop/a:b"]'),
        }
    )


class OfferedTests(SynchronousTestCase):
    """What is offered for a line."""

    def check(self, line: str, *words: str) -> None:
        """The words that are offered for a line."""
        self.assertEqual(completions(f"txconsul {line}", {}, agent().connect), sorted(words), line)

    def test_commands(self) -> None:
        """Completion offers the commands, subcommands and flags that begin with the typed text."""
        self.check("cat", "catalog")
        self.check("catalog ", "datacenters", "nodes", "services")
        self.check("catalog n", "nodes")
        self.check("catalog nodes -ne", "-near")
        self.check("catalog nodes --ne", "--near")
        self.check("-auto", "-autocomplete-install", "-autocomplete-uninstall")
        self.check("nothing ")

    def test_specialCharacters(self) -> None:
        """Names that a shell would interpret are not offered: anyone who may write a key can choose them."""
        names = json.dumps(["shop/a;b", "shop/$(id)", "shop/a b", "shop/`id`", "shop/a&b", "shop/~x", "shop/fine"])
        there = FakeAgent({"GET /v1/kv/shop/?keys=&separator=%2F": answer(names)})
        self.assertEqual(completions("txconsul kv get shop/", {}, there.connect), ["shop/fine"])

    def test_names(self) -> None:
        """
        Completion offers the agent's keys, one folder at a time, and its nodes and services, as arguments or flag
        values.
        """
        self.check("kv get sh", "shop/")
        self.check("kv get -recurse shop/", "shop/a:b", "shop/cart")
        self.check("force-leave ", "db-1", "web-1")
        self.check("catalog nodes -service w", "web")
        self.check("catalog nodes -service=w", "-service=web")
        self.check("catalog nodes -near d", "db-1")
        self.check("catalog nodes -filter ")
        self.check("intention check web ", "web", "db")

    def test_noAnswer(self) -> None:
        """An agent that refuses, answers nonsense or does not answer in time gives no names and no error."""
        for found in (answer("no", 403), answer("[1]"), answer('{"a":')):
            refusing = FakeAgent({"GET /v1/catalog/nodes": found})
            self.assertEqual(completions("txconsul rtt ", {}, refusing.connect), [])
        self.assertEqual(completions("txconsul rtt ", {"CONSUL_HTTP_ADDR": "ftp://x"}, FakeAgent().connect), [])
        release = Event()
        self.addCleanup(release.set)
        self.patch(completion, "SECONDS_MAX", 0)

        def late(_: Any) -> Any:
            release.wait()
            return answer("[]")

        silent = FakeAgent({"GET /v1/catalog/nodes": late})
        self.assertEqual(completions("txconsul rtt ", {}, silent.connect), [])

    def test_shell(self) -> None:
        """Only the part that bash replaces is printed; the cursor may stand inside the line."""

        def printed(line: str, replaced: str, **environment: str) -> str:
            return completion_output(["txconsul", replaced, ""], {"COMP_LINE": line, **environment}, agent().connect)

        self.assertEqual(printed("txconsul kv get shop/a:", ""), "b\n")
        self.assertEqual(printed("txconsul catalog nodes -service=w", "w"), "web\n")
        self.assertEqual(printed("txconsul catx", "cat", COMP_POINT="12"), "catalog\n")
        self.assertEqual(printed("txconsul cat", "cat", COMP_TYPE="9"), "catalog \n")
        self.assertEqual(printed("txconsul kv get sh", "sh", COMP_TYPE="9"), "shop/\n")


class InstallTests(SynchronousTestCase):
    """The shells' files, in a home of the test."""

    def setUp(self) -> None:
        """Make the home."""
        self.home = os.path.abspath(self.mktemp())
        os.makedirs(os.path.join(self.home, ".config", "fish"))
        self.fish = os.path.join(self.home, ".config", "fish", "completions", "txconsul.fish")
        self.files = {".bashrc": b"alias a=b\r\n", ".zshrc": b"\xff # no UTF-8\n"}
        for name, data in self.files.items():
            with open(os.path.join(self.home, name), "wb") as file:
                file.write(data)
        os.chmod(os.path.join(self.home, ".bashrc"), 0o600)

    def run_(self, flag: str, status: int = 0) -> str:
        """Run the program with a flag, and return its output."""
        outcome = invoke(flag, environment={"HOME": self.home})
        self.assertEqual(outcome.status, status, outcome.err)
        return outcome.out.decode() + outcome.err

    def read(self, name: str) -> bytes:
        """Read a file of the home."""
        with open(os.path.join(self.home, name), "rb") as file:
            return file.read()

    def test_once(self) -> None:
        """
        Installing completion sets up bash, zsh and fish, and a second install changes nothing. Uninstalling restores
        the files as they were, and a second uninstall reports that nothing is installed.
        """
        self.assertEqual(self.run_("-autocomplete-install").count("completion installed"), 3)
        first = self.read(".bashrc")
        self.assertIn(b"complete -o default -o nospace -C ", first)
        self.assertEqual(self.run_("--autocomplete-install").count("installed already"), 3)
        self.assertEqual(self.read(".bashrc"), first)
        self.assertEqual(os.stat(os.path.join(self.home, ".bashrc")).st_mode & 0o777, 0o600)
        self.assertTrue(os.path.exists(self.fish))
        self.assertEqual(self.run_("-autocomplete-uninstall").count("completion removed"), 3)
        self.assertEqual({name: self.read(name) for name in self.files}, self.files)
        self.assertFalse(os.path.exists(self.fish))
        self.assertEqual(self.run_("-autocomplete-uninstall").count("not installed"), 3)

    def test_modeOfNewFile(self) -> None:
        """The new file for fish gets the permissions that the umask leaves."""
        self.addCleanup(os.umask, os.umask(0o027))
        self.run_("-autocomplete-install")
        self.assertEqual(os.stat(self.fish).st_mode & 0o777, 0o640)

    def test_update(self) -> None:
        """The line of an earlier release, with which bash completed no file names, is replaced."""
        self.run_("-autocomplete-install")
        current = self.read(".bashrc")
        with open(os.path.join(self.home, ".bashrc"), "wb") as file:
            file.write(current.replace(b"-o default ", b""))
        self.assertIn(".bashrc: completion updated", self.run_("-autocomplete-install"))
        self.assertEqual(self.read(".bashrc"), current)

    def test_othersFile(self) -> None:
        """
        Installing and uninstalling completion keeps a fish file that the user wrote, and keeps C{.bashrc} a symbolic
        link.
        """
        os.makedirs(os.path.dirname(self.fish))
        with open(self.fish, "w") as file:
            file.write("complete -c txconsul\n")
        os.rename(os.path.join(self.home, ".bashrc"), os.path.join(self.home, "real"))
        os.symlink("real", os.path.join(self.home, ".bashrc"))
        self.assertIn("not made by txconsul", self.run_("-autocomplete-install"))
        self.run_("-autocomplete-uninstall")
        self.assertEqual(self.read(self.fish), b"complete -c txconsul\n")
        self.assertTrue(os.path.islink(os.path.join(self.home, ".bashrc")))
        self.assertEqual(self.read("real"), self.files[".bashrc"])

    def test_nothing(self) -> None:
        """C{-autocomplete-install} fails and creates nothing if it finds no configuration file of a shell."""
        shutil.rmtree(self.home)
        self.assertIn("No file of a shell was found", self.run_("-autocomplete-install", 1))
        self.assertFalse(os.path.exists(self.home))
