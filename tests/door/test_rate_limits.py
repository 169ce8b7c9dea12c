"""Rate limits of requests."""

import math
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.rate_limits import ClientRateLimit, LimitedRequests, RateLimiter, ServerRateLimits, TokenLookups
from txconsul.errors import RetryElsewhere, RetryLater, TooManyRequests
from txconsul.metrics.metrics import Metrics
from txconsul.records.catalog.usage import OperatorUsageRequest
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.query import Context

WRITE = ("KVS.Apply", KVSRequest(op="set", dir_ent=DirEntry(key=b"a", value=b"1")))
READ = ("KVS.Get", KeyRequest(key=b"a"))
USAGE = ("Operator.Usage", OperatorUsageRequest())
#: Seconds of a rate that one client can use at once: ten, without the reserve.
BURST = 8


class GateTests(SynchronousTestCase):
    """A gate before a real door."""

    def setUp(self) -> None:
        self.served = Served()
        self.metrics = Metrics()
        seconds, server = self.served.clock.seconds, self.served.context
        self.calls = ClientRateLimit(METHODS, seconds, self.metrics)
        self.requests = ServerRateLimits(METHODS, lambda: server.status.is_leader, seconds, self.metrics)
        self.gate = RateLimiter(
            self.served.door, (self.calls, self.requests), LimitedRequests(seconds, self.metrics), TokenLookups(server)
        )

    def change(self, mode: str, read_rate: float = math.inf, write_rate: float = math.inf) -> None:
        """Change the limits of the server."""
        self.requests.change(mode, read_rate, write_rate)
        self.gate.update()

    def test_refusingAll(self) -> None:
        """
        C{refusing_all} reports a limit that is too small for even one request, but only while that limit is enforced.
        """
        for rate, burst, count in ((0.0, 0, 0), (1.0, 1, 0), (1.0, 0, 1)):
            self.calls.change(rate, burst)
            self.assertEqual(len(self.calls.refusing_all()), count)
        for mode, rate, count in (("permissive", 0.01, 0), ("enforcing", 1.0, 0), ("enforcing", 0.01, 1)):
            self.change(mode, write_rate=rate)
            self.assertEqual(len(self.requests.refusing_all()), count)

    def refused(self, asked: tuple[str, Any], times: int) -> list[type[Exception]]:
        """Repeat a request, and return the errors."""
        errors: list[type[Exception]] = []
        for _ in range(times):
            try:
                self.gate.call(*asked, Context())
            except TooManyRequests as error:
                errors.append(type(error))
            except RetryLater as error:
                errors.append(type(error))
        return errors

    def counted(self, name: str) -> list[tuple[int, dict[str, str]]]:
        """The values and labels of a counter."""
        self.metrics.roll(0.0)
        rows = self.metrics.document()["Counters"]
        return [(row["Count"], row["Labels"]) for row in rows if row["Name"].endswith(name)]

    def test_withoutLimits(self) -> None:
        """While no limit is on, the rate limiter's C{call} is the dispatcher's own, so requests pay nothing for it."""
        self.assertEqual(self.gate.call, self.served.door.call)
        self.change("enforcing", 1.0)
        self.assertNotEqual(self.gate.call, self.served.door.call)
        self.change("disabled", 1.0)
        self.assertEqual(self.gate.call, self.served.door.call)

    def test_enforcing(self) -> None:
        """
        A burst is allowed. Then reads get "retry elsewhere", and writes at the leader "retry later".
        """
        self.change("enforcing", 2.0, 1.0)
        self.assertEqual(self.refused(READ, 2 * BURST + 3), [RetryElsewhere] * 3)
        self.assertEqual(self.refused(WRITE, BURST + 2), [RetryLater] * 2)
        self.served.clock.advance(1.0)
        self.assertEqual(self.refused(READ, 3), [RetryElsewhere])

    def test_follower(self) -> None:
        """If a follower refuses a write, the client may try another server."""
        self.served.context.status = self.served.context.status._replace(is_leader=False)
        self.change("enforcing", write_rate=0.0)
        self.assertEqual(self.refused(WRITE, 1), [RetryElsewhere])

    def test_exempt(self) -> None:
        """Methods for operators, and those about the agent itself, have no limit."""
        self.change("enforcing", 0.0, 0.0)
        for name in METHODS:
            if name.startswith(("Operator.", "Status.", "Agent.")):
                self.gate.check(name, Context())
            elif name.startswith(("KVS.", "Catalog.", "Health.")):
                self.assertRaises((RetryElsewhere, RetryLater), self.gate.check, name, Context())
        self.assertEqual(self.refused(USAGE, 3), [])

    def test_kinds(self) -> None:
        """Every method that writes counts for the limit of writes, wherever it runs."""
        self.change("enforcing", write_rate=0.0)
        for name in ("ACL.PolicySet", "ConfigEntry.Apply", "Intention.Apply", "Internal.EventFire", "KVS.Apply"):
            self.assertRaises(RetryLater, self.gate.check, name, Context())
        for name in ("ACL.PolicyRead", "ACL.ReplicationStatus", "KVS.Get", "Peering.List", "PreparedQuery.Execute"):
            self.gate.check(name, Context())

    def test_permissive(self) -> None:
        """In permissive mode, requests over the limit are counted and served."""
        self.change("permissive", write_rate=1.0)
        self.assertEqual(self.refused(WRITE, BURST + 5), [])
        self.assertEqual(self.served.consensus.last_index, BURST + 5)
        labels = {"limit_type": "global/write", "op": "KVS.Apply", "mode": "permissive"}
        self.assertEqual(self.counted("rpc.rate_limit.exceeded"), [(5, labels)])

    def test_logIsBounded(self) -> None:
        """Of eight refusals in a row, seven are not logged, and are counted in the metric C{log_dropped}."""
        self.change("enforcing", read_rate=0.0)
        self.refused(READ, 1 + 7)
        self.assertEqual(self.counted("log_dropped"), [(7, {})])

    def test_sameLimit(self) -> None:
        """A reload without changes does not refill the buckets."""
        self.change("enforcing", read_rate=1.0)
        self.refused(READ, BURST)
        self.change("enforcing", read_rate=1.0)
        self.assertEqual(self.refused(READ, 1), [RetryElsewhere])

    def test_callRate(self) -> None:
        """An agent limits its own requests, except for those about itself."""
        self.calls.change(1.0, 3)
        self.gate.update()
        self.assertEqual(self.refused(READ, 5), [TooManyRequests] * 2)
        self.assertEqual(self.counted("client.rpc.exceeded"), [(2, {})])
        self.gate.check("Agent.Self", Context())
        self.calls.change(0.0, 3)
        self.gate.update()
        self.assertEqual(self.refused(READ, 5), [])
