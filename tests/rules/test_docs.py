"""
Links in the documentation and mentions of its pages in the code.
"""

import ast
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.names.client import Resolver
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import ROOT
from tests.extending_page import public_names
from tests.generated_pages import WHOLE_PAGES
from tests.waiting import eventually
from txconsul import __version__
from txconsul.configuration import agent_flags, load
from txconsul.configuration.decode import decode
from txconsul.language.hcl import values as hcl
from txconsul.testing import MemoryCluster, TestServer

#: A fenced block of code.
_BLOCK = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
_CODE = re.compile(r"`[^`\n]*`")
_LINK = re.compile(r"\]\(([^)\s]+)\)")
_HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
#: A page of ours, but not of a web site: "developer.hashicorp.com/docs/...".
_PAGE = re.compile(r"(?<![\w./-])docs/[\w/-]+\.md")
#: A file of the source tree, as pages name it: "tests/state/model.py", or "state/kv/keys.py" for one of txconsul.
_MODULE = re.compile(r"`((?:txconsul|tests|benchmarks|script)/[\w/.-]*\w|[\w/]+/\w+\.py)`")

#: What an example imports from the package.
_IMPORT = re.compile(r"^ *from (txconsul\b[\w.]*) import ([\w, ]+)$", re.MULTILINE)


def pages() -> list[Path]:
    """Every page of the documentation."""
    others = ("README.md", "benchmarks/RESULTS.md", "tests/README.md")
    return [*(ROOT / name for name in others), *sorted((ROOT / "docs").rglob("*.md"))]


def anchors(page: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub makes them."""
    headings = _HEADING.findall(_BLOCK.sub("", page.read_text()))
    plain = (re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading) for heading in headings)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in plain}


class LinkTests(SynchronousTestCase):
    """References on pages and in comments are valid."""

    def setUp(self) -> None:
        """The documentation lies beside the tests, unless only the package was installed."""
        if not (ROOT / "README.md").is_file():
            self.skipTest("there is no documentation beside the tests")

    def none_of(self, wrong: list[str]) -> None:
        """Fail with a list, one a line."""
        if wrong:
            self.fail("\n".join(["correct or remove these references, whose targets do not exist:", *wrong]))

    def test_links(self) -> None:
        """Every relative link leads to a file, and to a heading if it names one."""
        wrong = []
        for page in pages():
            text = _CODE.sub("", _BLOCK.sub("", page.read_text()))
            for link in _LINK.findall(text):
                if "://" in link:
                    continue
                path, _, anchor = link.partition("#")
                target = (page.parent / path).resolve() if path else page
                if not target.exists() or (anchor and anchor not in anchors(target)):
                    wrong.append(f"{page.relative_to(ROOT)}: {link}")
        self.none_of(wrong)

    def test_startHere(self) -> None:
        """Each page of "Start here" ends with a link to the next page of the site."""
        navigation = (ROOT / "mkdocs.yml").read_text().partition("- Start here:\n")[2]
        names = re.findall(r"- docs/(\S+)", navigation)
        self.assertEqual(navigation.partition(":")[0].count(".md"), 8)
        endings = [(ROOT / "docs" / name).read_text().splitlines()[-1] for name in names[:8]]
        self.assertEqual([_LINK.findall(line) for line in endings], [[name] for name in names[1:9]])

    def test_generatedPages(self) -> None:
        """The generated pages name what the code has now."""
        outdated = [page for page, make in WHOLE_PAGES.items() if (ROOT / page).read_text("utf-8") != make()]
        self.assertEqual(outdated, [], "run script/generate")

    def test_pagesNamedInCode(self) -> None:
        """Every page that a comment or docstring names exists."""
        files = [path for top in ("txconsul", "tests", "benchmarks") for path in (ROOT / top).rglob("*.py")]
        wrong = [
            f"{path.relative_to(ROOT)}: {name}"
            for path in files
            for name in set(_PAGE.findall(path.read_text()))
            if not (ROOT / name).is_file()
        ]
        self.none_of(wrong)

    def test_modulesNamedOnPages(self) -> None:
        """Every file of the source tree that a page names exists."""
        wrong = [
            f"{page.relative_to(ROOT)}: {name}"
            for page in pages()
            for name in _MODULE.findall(page.read_text())
            if not (ROOT / name).exists() and not (ROOT / "txconsul" / name).exists()
        ]
        self.none_of(wrong)

    def test_importsOnPages(self) -> None:
        """Every name that an example imports exists, and so does every public module."""
        wrong = []
        for page in pages():
            text = page.read_text()
            for module, names in _IMPORT.findall(text):
                found = import_module(module)
                wrong += [f"{page.name}: {module}:{name}" for name in names.split(", ") if not hasattr(found, name)]
        self.none_of(wrong)
        self.assertIn("txconsul.client:Client", [*public_names()])

    def test_namesOfConcepts(self) -> None:
        """In the table of docs/concepts.md, each class is in a module of its row, and each interface is public."""
        rows = [line.split("|")[2:5] for line in (ROOT / "docs" / "concepts.md").read_text().splitlines()]
        rows = [row for row in rows if row and ".py`" in row[-1]]
        self.assertNotEqual(rows, [])
        wrong = []
        for classes, interfaces, files in rows:
            modules = [import_module(path.replace("/", ".")) for path in re.findall(r"`([\w/]+)\.py`", files)]
            for cell, places in ((classes, modules), (interfaces, [import_module("txconsul.interfaces")])):
                names = re.findall(r"`(\w+)`", cell)
                wrong += [name for name in names if not any(hasattr(place, name) for place in places)]
        self.none_of(wrong)


class SizeTests(SynchronousTestCase):
    """The manual for users, which is all of C{docs} but the internals, stays short."""

    def setUp(self) -> None:
        if not (ROOT / "README.md").is_file():
            self.skipTest("there is no documentation beside the tests")
        docs = ROOT / "docs"
        manual = [page for page in docs.rglob("*.md") if not page.is_relative_to(docs / "internals")]
        self.text = "\n".join(page.read_text("utf-8") for page in manual)

    def test_words(self) -> None:
        self.assertLessEqual(len(self.text.split()), 88_500, "cut a topic, or a fact that stands twice")

    def test_links(self) -> None:
        self.assertLessEqual(len(_LINK.findall(self.text)), 1_150, "link a page once on a page, and no everyday word")


def without_description(parent: ast.Module | ast.ClassDef) -> Iterator[str]:
    """Yield the public classes, functions and methods whose docstring is missing, or begins with a field or "See"."""
    for node in parent.body:
        if not isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        if node.name.startswith("_") and node.name != "__init__":
            continue
        docstring = ast.get_docstring(node)
        if not docstring or docstring.startswith(("@", "See ")):
            yield node.name
        if isinstance(node, ast.ClassDef):
            yield from (f"{node.name}.{name}" for name in without_description(node))


class DocstringTests(SynchronousTestCase):
    """The docstrings of secured clusters, of the doctor and of stored data."""

    def test_described(self) -> None:
        """Each public name has a docstring that begins by saying what it does."""
        paths = sorted((ROOT / "txconsul").rglob("*.py"))
        chosen = [path for path in paths if {"secure", "doctor", "stored"} & set(path.relative_to(ROOT).parent.parts)]
        self.assertTrue(chosen)
        wrong = [
            f"{path.relative_to(ROOT)}: {name}"
            for path in chosen
            for name in without_description(ast.parse(path.read_bytes()))
        ]
        self.assertEqual(wrong, [], "begin each docstring with a sentence that says what the function or class does")

    def test_faults(self) -> None:
        """The rule finds each kind of fault, also in methods, and ignores private names."""
        source = """
class Missing:
    def __init__(self): "@param x: a number."
    async def pointer(self): "See L{other}."
    def good(self): "Return nothing."
    def _private(self): pass
"""
        found = [*without_description(ast.parse(source))]
        self.assertEqual(found, ["Missing", "Missing.__init__", "Missing.pointer"])


class VersionTests(SynchronousTestCase):
    """The version and the changelog."""

    def test_betweenReleases(self) -> None:
        """The version is the changelog's newest with a date, or a later one with C{.dev0} while news are waiting."""
        if not (ROOT / "CHANGELOG.md").is_file():
            self.skipTest("there is no documentation beside the tests")
        released = re.findall(r"^## (\S+) \(\d", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
        if list((ROOT / "docs" / "news").glob("[!.]*")) or __version__ != released[0]:
            self.assertRegex(__version__, r"^\d+\.\d+\.\d+\.dev0$", "set __version__ to the next release, with .dev0")
            self.assertNotIn(__version__.removesuffix(".dev0"), released, "this version is released: raise __version__")

    def test_unreleased(self) -> None:
        """Only the version in development may be marked as unreleased."""
        if not (ROOT / "CHANGELOG.md").is_file():
            self.skipTest("there is no documentation beside the tests")
        unreleased = re.findall(r"^## (\S+) \(unreleased\)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
        self.assertIn(
            [f"{version}.dev0" for version in unreleased],
            ([], [__version__]),
            "mark only the version in development as unreleased in CHANGELOG.md",
        )


class EventsTests(TestCase):
    """The example of docs/events.md follows the keys of a real server."""

    async def test_follow(self) -> None:
        """The example C{follow} of C{docs/events.md} yields each change, in order."""
        page = ROOT / "docs" / "events.md"
        if not page.is_file():
            self.skipTest("there is no documentation beside the tests")
        example: dict[str, Any] = {}
        for code in re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL):
            exec(compile(code, str(page), "exec"), example)
        server = await TestServer(reactor, {"kv_events": {"enabled": True}}).start()
        self.addCleanup(server.stop)
        index = (await server.request("GET", "/v1/txconsul/kv/events")).json()["Index"]
        await server.request("PUT", "/v1/kv/other", "1")
        changes = example["follow"]("shop/", index, server.url)
        first = deferToThread(next, changes)
        await server.request("PUT", "/v1/kv/shop/colour", "red")
        await server.request("DELETE", "/v1/kv/shop/colour")
        found = [await first, await deferToThread(next, changes)]
        self.assertEqual([(event["Type"], event["Value"]) for event in found], [("put", "cmVk"), ("delete", None)])


class ReplicationTests(SynchronousTestCase):
    """The configuration in docs/keys.md that copies keys from another datacenter."""

    def test_example(self) -> None:
        """A server with it copies the keys that the page names, and its status is as shown."""
        page = ROOT / "docs" / "keys.md"
        if not page.is_file():
            self.skipTest("there is no documentation beside the tests")
        section = page.read_text().partition("\n### Replication\n")[2]
        cluster = MemoryCluster(datacenters=("dc1", "dc2"))
        source, copy = cluster["server1"], cluster["dc2-server1"]
        copy.configuration |= hcl.parse(section.partition("```hcl\n")[2].partition("```")[0])
        cluster.start()
        self.addCleanup(cluster.stop)
        for key in ("global/dc1/a", "global/b", "c"):
            source.ask("PUT", f"/v1/kv/{key}", "1")
        cluster.until(lambda: copy.ask("GET", "/v1/kv/?keys").json() != [], 60)
        self.assertEqual(copy.ask("GET", "/v1/kv/?keys").json(), ["global/b"])
        (status,) = copy.ask("GET", "/v1/txconsul/kv/replication").json()
        shown = section.partition("\n[{")[2].partition("}]")[0]
        self.assertEqual(
            re.findall(r'"(\w+)":', shown), [name for name in status if name not in ("Destination", "Exclude")]
        )


class NamedPortsTests(TestCase):
    """The service with several ports in docs/services.md, and its names there and in docs/dns.md."""

    async def test_names(self) -> None:
        """A real server with this definition answers each name with the port that the page shows."""
        page = ROOT / "docs" / "services.md"
        if not page.is_file():
            self.skipTest("there is no documentation beside the tests")
        section = page.read_text().partition("\n## Several ports\n")[2].partition("\n## ")[0]
        definition = section.partition("```hcl\n")[2].partition("```")[0]
        shown = dict(re.findall(r"^\$ dig \S+ -p 8600 (\S+) SRV \+short\n1 1 (\d+) ", section, re.MULTILINE))
        self.assertEqual(len(shown), 2)
        for name in shown:
            self.assertIn(f"`{name}`", (ROOT / "docs" / "dns.md").read_text())
        server = await TestServer(reactor, {"services": hcl.parse(definition)["service"]}).start()
        self.addCleanup(server.stop)
        index = "0"
        while (answer := await server.request("GET", f"/v1/catalog/service/shop?index={index}")).json() == []:
            index = answer.headers["x-consul-index"]
        resolver = Resolver(servers=[("127.0.0.1", server.dns_port)])
        for name, port in shown.items():
            (record,) = (await resolver.lookupService(name))[0]
            self.assertEqual(record.payload.port, int(port), name)


class ScheduledSnapshotsTests(TestCase):
    """The examples of scheduled snapshots in docs/backups.md."""

    async def test_stored(self) -> None:
        """A real server with the first one stores a snapshot, and the command below it restores that."""
        page = ROOT / "docs" / "backups.md"
        if not page.is_file():
            self.skipTest("there is no documentation beside the tests")
        section = page.read_text().partition("\n## Scheduled snapshots\n")[2].partition("\n## ")[0]
        local, remote, several = re.findall(r"```hcl\n(.*?)```", section, re.DOTALL)
        self.assertEqual(load(agent_flags(["-dev", f"-hcl={remote}"])).snapshot_agent.bucket, "example-backups")
        destinations = load(agent_flags(["-dev", f"-hcl={several}"])).snapshot_agent
        self.assertEqual((len(destinations.directories), len(destinations.buckets)), (1, 1))
        folder = Path(self.mktemp()).resolve()
        folder.mkdir(parents=True)
        settings = decode(hcl.parse(local.replace("/var/backups/consul", str(folder))), json=False).values
        server = await TestServer(reactor, settings).start()
        self.addCleanup(server.stop)
        await eventually(lambda: list(folder.glob("*.snap")))
        (stored,) = folder.glob("*.snap")
        ((command, name, answer),) = re.findall(
            r"^\$ txconsul (.*) /var/backups/consul/(\S+)\n(.*)$", section, re.MULTILINE
        )
        self.assertEqual(re.sub(r"\d", "0", stored.name), re.sub(r"\d", "0", name))
        await server.request("PUT", "/v1/kv/later", "1")
        program = [sys.executable, "-m", "txconsul", *command.split(), f"-http-addr={server.url}", str(stored)]
        restored = await deferToThread(subprocess.run, program, capture_output=True, text=True)
        self.assertEqual((restored.stdout, restored.stderr), (f"{answer}\n", ""))
        self.assertEqual((await server.request("GET", "/v1/kv/later")).status, 404)


class AuditTests(TestCase):
    """The audit log in docs/audit-log.md."""

    async def test_event(self) -> None:
        """A real server with this configuration writes the event that the page shows."""
        page = ROOT / "docs" / "audit-log.md"
        if not page.is_file():
            self.skipTest("there is no documentation beside the tests")
        section = page.read_text()
        settings, event = re.findall(r"```(?:hcl|json)\n(.*?)```", section, re.DOTALL)
        path = Path(self.mktemp()).resolve()
        text = settings.replace("/var/log/txconsul/audit.json", str(path))
        configuration = decode(hcl.parse(text), json=False).values
        token = "4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d"
        configuration["acl"] = {"enabled": True, "tokens": {"initial_management": token}}
        server = await TestServer(reactor, configuration).start()
        self.addCleanup(server.stop)
        await server.request("PUT", "/v1/kv/colour?flags=1", "blue", headers={"X-Consul-Token": token})
        await server.stop()
        shown, found = json.loads(event), json.loads(path.read_text().splitlines()[-1])
        for one in (shown, found):
            del one["created_at"], one["payload"]["timestamp"], one["payload"]["id"]
            del one["payload"]["auth"]["accessor_id"]
            for name in ("id", "remote_addr", "host"):
                del one["payload"]["request"][name]
        self.assertEqual(found, shown)
