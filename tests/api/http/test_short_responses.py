"""Short answers: the last body is cached for the next equal request."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking

TARGETS = (
    "/v1/kv/few/?recurse",
    "/v1/kv/few/?keys",
    "/v1/catalog/node/one",
    "/v1/catalog/node-services/one",
    "/v1/health/node/one",
    "/v1/health/state/any",
    "/v1/internal/ui/nodes",
    "/v1/internal/ui/node/one",
    "/v1/internal/ui/services",
)


class ShortAnswersTests(SynchronousTestCase):
    """The same question again and again."""

    def setUp(self) -> None:
        self.asking = Asking()
        self.change("first")

    def change(self, name: str) -> None:
        """Change what every target shows."""
        check = {"CheckID": "alive", "Name": name, "Status": "passing"}
        service = {"ID": "web", "Service": name, "Proxy": {"Config": {"a": name == "first"}}}
        body = {"Node": "one", "Address": "10.0.0.1", "Service": service, "Check": check}
        self.assertEqual(self.asking.ask("PUT", "/v1/catalog/register", json.dumps(body).encode()).status, 200)
        self.asking.ask("PUT", f"/v1/kv/few/{name}", b"value")

    def test_current(self) -> None:
        """After each change, a repeated request gets the same answer as a new one."""
        for name in ("first", "second", "third"):
            self.change(name)
            for target in TARGETS:
                found = self.asking.get(target)
                unseen = f"{target}{'&' if '?' in target else '?'}unseen={name}"
                self.assertEqual(found, self.asking.get(unseen), target)
                self.assertIn(name, json.dumps(found))

    def test_madeOnce(self) -> None:
        """While nothing changes, every response from the second one on is the same body."""
        for target in TARGETS:
            if "node-services" in target:
                continue
            _, second, third = (self.asking.ask("GET", target).body for _ in range(3))
            self.assertIs(second, third, target)

    def test_nothing(self) -> None:
        """The answer for a missing node is null each time, until the node is registered."""
        target = "/v1/catalog/node/two"
        self.assertEqual([self.asking.get(target) for _ in range(2)], [None, None])
        self.asking.ask("PUT", "/v1/catalog/register", b'{"Node": "two", "Address": "10.0.0.2"}')
        self.assertEqual(self.asking.get(target)["Node"]["Node"], "two")
