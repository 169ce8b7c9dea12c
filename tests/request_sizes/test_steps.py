"""The quick version of C{benchmarks.request_sizes}: without a token, and in lines of Python instead of time."""

from collections.abc import Iterable

from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.net.protocols import Idle
from tests.request_sizes.cases import all_cases
from tests.request_sizes.measuring import DNS, GROWTH_MAX, GRPC, HTTP, RPC, Agents, Case, StepCounter, growth
from txconsul.testing import MemoryCluster

#: Lines in one turn. They take about 25 ms.
TURN_LINES_MAX = 500_000
#: The timers of idle agents run up to this many during a request.
NEGLIGIBLE_LINES = 5_000
#: Larger requests only take longer to send.
SIZE_MAX = 1_000_000


def sample(cases: list[Case], number: int) -> list[Case]:
    """Evenly spread cases."""
    return cases[:: max(1, len(cases) // tries(number))]


@slow
class StepTests(SynchronousTestCase):
    """The work for a request without a token is small, and linear in the size of each part."""

    def setUp(self) -> None:
        self.counter = StepCounter()
        self.agents = Agents(self.counter)
        self.addCleanup(self.agents.close)
        self.cases = all_cases()

    def check(self, cases: Iterable[Case]) -> None:
        """Fail with all cases that exceed a limit."""
        problems, checked = [], 0
        for case in cases:
            self.agents.measure(case, case.sizes[0] // 2, "none")  # imports and compiles what it needs
            sizes = [size for size in case.sizes if size <= SIZE_MAX]
            measured = [self.agents.measure(case, size, "none", during=self.counter.counting) for size in sizes]
            lines = round(max(one.turn for one in measured) * StepCounter.LINES_PER_SECOND)
            factor = growth(measured, NEGLIGIBLE_LINES / StepCounter.LINES_PER_SECOND)
            checked += lines > 0
            if lines > TURN_LINES_MAX or factor > GROWTH_MAX:
                problems.append(f"{case[:3]}: {lines} lines in a turn, growth {factor:.0f}")
        self.assertEqual(len(problems), 0, "\n".join(problems))
        self.assertGreater(checked, 0)

    def test_anyRoute(self) -> None:
        """
        A large method, path, number of parameters, number of chunks or pipeline causes only short turns of the reactor,
        and work that grows linearly.
        """
        self.check(case for case in self.cases if case.request == "any route" and case.part != "headers")

    def test_segments(self) -> None:
        """
        A path with 64,000 bytes of slashes runs fewer than 20,000 lines of Python in a turn, so no code runs once for
        each segment.
        """
        cases = [case for case in self.cases if case.part == "path" and case.shape in ("slashes", "escaped slashes")]
        for case in (*cases[:4], *sample(cases[4:], 10)):
            self.agents.measure(case, 100, "none")
            longest = self.agents.measure(case, 64_000, "none", during=self.counter.counting).turn
            self.assertLess(longest * StepCounter.LINES_PER_SECOND, 20_000, case[:3])

    def test_filters(self) -> None:
        """
        Large filter expressions of various shapes cause only short turns of the reactor, and work that grows linearly.
        """
        cases = [case for case in self.cases if case[:2] == ("GET catalog/nodes?filter=Node==one", "filter")]
        self.check(sample(cases, 20))

    def test_routes(self) -> None:
        """
        On a sample of HTTP routes, large names, parameters and bodies cause only short turns of the reactor, and work
        that grows linearly.
        """
        self.check(sample([case for case in self.cases if case.port == HTTP and case.request != "any route"], 25))

    def test_rpcFloods(self) -> None:
        """
        A flood of calls, streams or pings on one RPC connection causes only short turns of the reactor, and work that
        grows linearly.
        """
        self.check(case for case in self.cases if case[:2] == ("RPC", "connection"))

    def test_otherProtocols(self) -> None:
        """Large DNS, gRPC and RPC requests cause only short turns of the reactor, and work that grows linearly."""
        for port, number in ((DNS, 20), (GRPC, 20), (RPC, 10)):
            self.check(sample([case for case in self.cases if case.port == port and case.part != "connection"], number))


@slow
class OtherClientsTests(SynchronousTestCase):
    """Clients that are idle, or stop in the middle of a request, cause no work."""

    def test_manyConnections(self) -> None:
        """
        Beside 600 idle or half-sent connections, eight requests and the time between them cost fewer than two extra
        lines of Python for each connection. The connections stay open.
        """
        limits = {"http_max_conns_per_client": 0}
        cluster = MemoryCluster(configuration={"limits": limits}).start()
        self.addCleanup(cluster.stop)
        server = cluster["server1"]

        def lines() -> int:
            counter = StepCounter()
            with counter.counting():
                for _ in range(8):
                    self.assertEqual(server.ask("GET", "/v1/status/leader").status, 200)
                    cluster.advance(0.25)
            return counter.lines

        lines()  # imports, caches
        alone = lines()
        starts = (b"", b"GET / HTTP/1.1\r\nX: ", b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nx")
        clients = []
        for start in starts * 200:
            connecting = cluster.client.connect(f"tcp:{server.address}:{HTTP}", Factory.forProtocol(Idle))
            clients.append(cluster.result(connecting))
            clients[-1].transport.write(start)
        cluster.advance(0.01)
        beside = lines()
        self.assertLess(beside, alone + 2 * len(clients))
        self.assertTrue(all(client.is_open for client in clients))
