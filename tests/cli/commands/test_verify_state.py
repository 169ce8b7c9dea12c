"""C{txconsul doctor -verify-state} with agents and servers that lack the comparison."""

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke


class OlderReleaseTests(SynchronousTestCase):
    def test_advice(self):
        """Only a missing route or method gets the advice to ask another server."""
        for response, is_advised in (
            (answer("Invalid URL path", 404), True),
            (answer("rpc: can't find method Operator.New", 500), True),
            (answer("No cluster leader", 500), False),
        ):
            outcome = invoke("doctor", "-verify-state", agent=FakeAgent({"PUT /v1/txconsul/verify-state": response}))
            self.assertEqual((outcome.status, "Ask a server of txconsul" in outcome.err), (1, is_advised), outcome.err)
