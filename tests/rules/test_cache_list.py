"""docs/internals/caching.md lists every cache."""

import re
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

import txconsul
from tests import ROOT, slow
from txconsul.testing import MemoryCluster

PACKAGE = Path(txconsul.__file__).parent
PAGE = ROOT / "docs" / "internals" / "caching.md"
#: Code that keeps results by keys that vary. C{functools.cache} is only for types and constants.
CACHING = re.compile(r"\bSizedCache\(|\blru_cache\(|^class \w+Cache\b(?!\(typing)|^_?CACHED_\w*MAX\b", re.MULTILINE)
#: These are not part of an agent, or only drive a listed cache.
OTHERS = ("client/", "cli/", "testing/", "basics/sized_cache.py", "agent/cache/agent_cache.py")


class CacheListTests(SynchronousTestCase):
    """A new cache needs a row."""

    def setUp(self) -> None:
        if not PAGE.exists():
            raise SkipTest("the documentation is not installed")
        self.tables = PAGE.read_text().partition("\n## All caches\n")[2].partition("\n## ")[0]

    @slow
    def test_modules(self) -> None:
        """Each module with a cache is named."""
        modules = {path.relative_to(PACKAGE).as_posix(): path for path in PACKAGE.rglob("*.py")}
        sources = {name: path.read_text() for name, path in modules.items()}
        caching = [name for name, source in sources.items() if "cache" in source.lower() and CACHING.search(source)]
        self.assertIn("door/cached_reads.py", caching)
        self.assertEqual(
            [name for name in caching if f"`{name}`" not in self.tables and not name.startswith(OTHERS)],
            [],
            "describe these caches in docs/internals/caching.md",
        )

    def test_names(self) -> None:
        """The caches of a server and a client agent are those of the table, each with a key and its invalidation."""
        rows = [line.split("|")[1:-1] for line in self.tables.splitlines() if re.match(r"\| `\w+` \|", line)]
        self.assertTrue(
            all(cell.strip() for row in rows for cell in row[:5]), "fill each cell in docs/internals/caching.md"
        )
        with MemoryCluster(clients=1, configuration={"acl": {"enabled": True}}) as cluster:
            names = {cache.name for one in cluster.agents.values() for cache in one.agent.budget.caches}
        self.assertEqual(names, {row[0].strip(" `") for row in rows}, "update the table in docs/internals/caching.md")
