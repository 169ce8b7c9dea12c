"""Each task that Consul's web UI can do has a browser test."""

import re
from importlib import import_module
from pkgutil import iter_modules

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import browser
from tests.browser.browser import WindowTestCase
from tests.real.process import ROOT

#: The comparison with Consul's web UI, where the recordings are beside the repository.
COMPARISON = ROOT.parent / "shared" / "parity" / "9_ui.py"
TASKS = {
    "choose a datacenter",
    "see services with their health",
    "search services by name",
    "filter by status, kind or source",
    "sort a list",
    "see a service's instances, addresses, tags",
    "see an instance's checks with their output",
    "see an instance's metadata, tagged addresses, exposed paths",
    "see a service's topology",
    "see metrics and dashboards of a service",
    "see how a service is routed",
    "see what a gateway leads to",
    "see intentions",
    "create, change, delete intentions",
    "see nodes with their health",
    "see a node's checks with their output",
    "see a node's services",
    "see round trip times",
    "see and end a node's lock sessions",
    "browse and search keys",
    "create a key",
    "change a key",
    "delete a key",
    "delete a folder of keys",
    "log in with a token",
    "see, create, change, clone, delete tokens",
    "see, create, change, delete policies",
    "see, create, change, delete roles",
    "see auth methods and binding rules",
    "see cluster peers",
    "make a peering, end one",
    "see the servers' state",
    "see the catalog's health in numbers",
    "follow changes without reloading",
}


def marked_tasks() -> set[str]:
    """The names with which L{tests.browser.browser.task} marks the browser tests."""
    modules = [import_module(f"{browser.__name__}.{module.name}") for module in iter_modules(browser.__path__)]
    classes = [one for module in modules for one in vars(module).values() if isinstance(one, type)]
    cases = [case for case in classes if issubclass(case, WindowTestCase)]
    tests = [test for case in cases for name, test in vars(case).items() if name.startswith("test")]
    return {name for test in tests for name in getattr(test, "tasks", ())}


class TaskTests(SynchronousTestCase):
    """It needs no browser."""

    def test_everyTaskHasATest(self) -> None:
        """No task is without a test, and no test names an unknown task."""
        self.assertEqual(marked_tasks(), TASKS)

    def test_sameAsInTheComparison(self) -> None:
        """The list has the tasks of the comparison with Consul."""
        if not COMPARISON.is_file():
            raise SkipTest("the comparison with Consul's web UI is not there")
        self.assertEqual(set(re.findall(r'\("([^"]+)", r"', COMPARISON.read_text("utf-8"))), TASKS)
