"""An HTTP API with access control."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.net.http_server.controlled import ROOT, Controlled


class ACLTestCase(SynchronousTestCase):
    """An agent with access control."""

    def setUp(self) -> None:
        self.it = Controlled()

    def refused(self, status: int, text: str, method: str, target: str, body: Any = None, token: str = ROOT) -> None:
        """Check that a request is refused with this status and text."""
        self.assertEqual(self.it.say(method, target, body, token), (status, text))
