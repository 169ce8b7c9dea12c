"""C{txconsul top}, and how C{txconsul operator doctor} reports errors."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke

COUNTS = {
    "Seconds": 2,
    "CPUTime": 500_000_000,
    "Requests": [
        {"Endpoint": "GET /v1/kv/", "Client": "10.0.0.1", "Requests": 30, "Blocking": 2, "CPUTime": 20_000_000},
        {"Endpoint": "GET /v1/kv/", "Client": "10.0.0.2", "Requests": 10, "Blocking": 0, "CPUTime": 20_000_000},
        {"Endpoint": "PUT /v1/kv/", "Client": "10.0.0.2", "Requests": 5, "Blocking": 0, "CPUTime": 100_000_000},
    ],
}
TABLES = b"""\
22.5 requests/s, 2 blocking queries, 25.0% CPU of the whole agent

Endpoint     Requests/s  Blocking  CPU
PUT /v1/kv/  2.5         0         5.0%
GET /v1/kv/  20.0        2         2.0%

Client    Requests/s  Blocking  CPU
10.0.0.2  7.5         0         6.0%
10.0.0.1  15.0        2         1.0%
"""


class TopTests(SynchronousTestCase):
    """Prepared answers."""

    def test_once(self) -> None:
        """C{top -once} prints the totals, a table by endpoint and a table by client, and exits with 0."""
        agent = FakeAgent({"GET /v1/txconsul/requests?seconds=2": answer(json.dumps(COUNTS))})
        outcome = invoke("top", "-once", agent=agent)
        self.assertEqual((outcome.status, outcome.out, outcome.err), (0, TABLES, ""))

    def test_limited(self) -> None:
        """Tokens above a rate limit get a table of their own."""
        limited = [
            {"AccessorID": "00000000-0000-0000-0000-000000000002", "Limit": "global/write", "Requests": 9},
            {"AccessorID": "noisy", "Limit": "token/read", "Requests": 4},
        ]
        agent = FakeAgent({"GET /v1/txconsul/requests?seconds=2": answer(json.dumps(COUNTS | {"Limited": limited}))})
        self.assertEqual(
            invoke("top", "-once", agent=agent).out.removeprefix(TABLES + b"\n").splitlines(),
            [
                b"Limited accessor ID                                    Limit         Requests/s above it",
                b"00000000-0000-0000-0000-000000000002 (no valid token)  global/write  4.5",
                b"noisy                                                  token/read    2.0",
            ],
        )

    def test_continues(self) -> None:
        """Without C{-once}, there is a table after each interval, until the agent is gone."""
        answers = [answer(json.dumps(COUNTS)), answer(json.dumps(COUNTS)), answer("stopping", 500)]
        agent = FakeAgent({"GET /v1/txconsul/requests?seconds=5": lambda request: answers.pop(0)})
        outcome = invoke("top", "-interval=5s", agent=agent)
        self.assertEqual((outcome.status, outcome.out), (1, 2 * (TABLES + b"\n")))
        self.assertIn("Error counting the requests: Unexpected response code: 500 (stopping)", outcome.err)

    def test_many(self) -> None:
        """C{top} shows 15 of 20 clients and says "(5 more)". Escape characters in their names are not printed."""
        rows = [
            {"Endpoint": "GET /v1/kv/", "Client": f"\x1b{number}", "Requests": 1, "Blocking": 0, "CPUTime": 1}
            for number in range(20)
        ]
        counts = {"Seconds": 2, "CPUTime": 0, "Requests": rows}
        agent = FakeAgent({"GET /v1/txconsul/requests?seconds=2": answer(json.dumps(counts))})
        out = invoke("top", "-once", agent=agent).out
        self.assertIn(b"(5 more)", out)
        self.assertNotIn(b"\x1b", out)

    def test_refused(self) -> None:
        """C{top} refuses an interval that is not a whole number of seconds from 1 to 60."""
        for interval in ("0s", "1500ms", "61s", "-1s"):
            outcome = invoke("top", f"-interval={interval}")
            self.assertEqual(outcome.status, 1)
            self.assertIn("-interval must be whole seconds from 1s to 60s", outcome.err)


class DoctorErrorTests(SynchronousTestCase):
    """Agents that give no diagnosis."""

    def test_errors(self) -> None:
        """
        C{operator doctor} exits with 1 if the request fails or the agent lacks the route. If the token is refused, it
        prints the missing permission as a finding and exits with 2.
        """
        path = "GET /v1/txconsul/diagnosis"
        outcome = invoke("operator", "doctor", agent=FakeAgent())
        self.assertEqual((outcome.status, outcome.out), (1, b""))
        self.assertIn("Error examining the datacenter", outcome.err)
        outcome = invoke("operator", "doctor", agent=FakeAgent({path: answer("no path", 404)}))
        self.assertEqual(outcome.status, 1)
        self.assertIn("This agent is Consul's", outcome.err)
        outcome = invoke("operator", "doctor", agent=FakeAgent({path: answer("Permission denied", 403)}))
        self.assertEqual((outcome.status, outcome.err), (2, ""))
        self.assertIn(b"lacks the permission operator:read", outcome.out)
