"""Consul's answers to rare requests about snapshots."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking


class RestoreTests(SynchronousTestCase):
    """C{PUT /v1/snapshot}."""

    def test_stale(self) -> None:
        """A restore with C{?stale} gets 500 and restores nothing. Without C{?stale}, the same request restores."""
        asking = Asking()
        touched: list[Any] = []

        class Desk:
            """Restores everything."""

            restore = staticmethod(lambda archive, caller: touched.append(archive))

        asking.served.context.snapshots = Desk()  # type: ignore[assignment]
        answer = asking.ask("PUT", "/v1/snapshot?stale", b"x")
        self.assertEqual((answer.status, answer.body), (500, b"stale not allowed for restore"))
        self.assertEqual(touched, [])
        self.assertEqual(asking.ask("PUT", "/v1/snapshot", b"x").status, 200)
        self.assertEqual(len(touched), 1)
