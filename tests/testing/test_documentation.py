"""The tests in the page on testing are run here unchanged."""

import re
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster

PAGE = Path(__file__).resolve().parent.parent.parent / "docs" / "testing.md"


def shown() -> dict[str, Any]:
    """Return the test cases of the page by name."""
    scope: dict[str, Any] = {"__name__": __name__}
    for code in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL):
        exec(compile(code, str(PAGE), "exec"), scope)
    return {name: one for name, one in scope.items() if name.endswith("Tests")}


globals().update(shown())


class RequestTests(SynchronousTestCase):
    def test_requestWaits(self):
        """C{request} returns at once, and its blocking query ends when the simulated time has expired a session."""
        with MemoryCluster() as cluster:
            server = cluster["server1"]
            session = server.ask("PUT", "/v1/session/create", {"TTL": "10s"}).json()["ID"]
            server.ask("PUT", f"/v1/kv/job?acquire={session}", "me")
            index = server.ask("GET", "/v1/kv/job").index
            watch = server.request("GET", f"/v1/kv/job?index={index}")
            cluster.advance(5)
            self.assertNoResult(watch)
            self.assertNotIn("Session", cluster.result(watch).json()[0])
