"""The leader updates the computed entries of API gateways."""

from typing import Any

from twisted.internet.defer import fail
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.counting import LineCounter, at_most_lines
from txconsul.door.long_reads import STEP_ROWS
from txconsul.errors import DiskFull, InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.leader.mesh.api_gateways import APIGateways
from txconsul.leader.state_watcher import RETRY_SECONDS
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.state.commands import encode_command
from txconsul.system.scheduling.time_slices import TimeSlicer

GATEWAY = {"Kind": "api-gateway", "Name": "gw", "Listeners": [{"Name": "raw", "Port": 1, "Protocol": "tcp"}]}
ROUTE = {"Kind": "tcp-route", "Name": "r", "Parents": [{"Name": "gw"}], "Services": [{"Name": "db"}]}


class APIGatewayTests(SynchronousTestCase):
    """L{APIGateways}."""

    def setUp(self) -> None:
        """Create a leader."""
        self.served = Served()
        self.clock, self.consensus = self.served.clock, self.served.consensus
        self.duty = APIGateways(
            self.served.context,
            lambda: pack_time(int(self.clock.seconds() * 1_000_000_000)),
        )
        self.duty.startService()

    def write(self, raw: dict[str, Any], op: str = "upsert") -> None:
        """Change an entry."""
        request = ConfigEntryRequest(entry=entry_from(raw).normalize(), op=op)
        self.successResultOf(self.consensus.propose(encode_command(Command.CONFIG_ENTRY, request), request))

    def bound(self) -> list[str] | None:
        """Return the routes of the listener; None without a gateway."""
        found: Any = self.served.store.config_entries.get("bound-api-gateway", "gw")
        return None if found is None else [route.name for route in found.listeners[0].routes or ()]

    def test_follows(self) -> None:
        """
        The leader binds a route to its API gateway, marks it as accepted and bound, and then writes nothing more.
        Deleting the gateway removes the binding.
        """
        self.write(GATEWAY)
        self.write(ROUTE)
        self.clock.pump([0] * 5)
        self.assertEqual(self.bound(), ["r"])
        found: Any = self.served.store.config_entries.get("tcp-route", "r")
        self.assertEqual([one.reason for one in found.status.conditions], ["Accepted", "Bound"])
        written = self.consensus.last_index
        self.clock.pump([100] * 5)
        self.assertEqual(self.consensus.last_index, written)
        self.write(GATEWAY, "delete")
        self.clock.pump([0] * 5)
        self.assertIsNone(self.bound())

    def test_protocol(self) -> None:
        """A route is bound anew when its service's protocol changes, by its own defaults or by the global ones."""
        self.write(GATEWAY)
        self.write(ROUTE)
        for entry in (
            {"Kind": "service-defaults", "Name": "db", "Protocol": "http"},
            {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
        ):
            for op, routes in (None, ["r"]), ("upsert", []), ("delete", ["r"]):
                if op:
                    self.write(entry, op)
                self.clock.pump([0] * 5)
                self.assertEqual(self.bound(), routes, (entry, op))

    def test_unrelatedEntries(self) -> None:
        """An intention, or the defaults of a service without a route, cause no work for the gateways."""
        self.write(GATEWAY)
        self.write(ROUTE)
        self.clock.pump([0] * 5)
        self.write({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "a", "Action": "allow"}]})
        self.write({"Kind": "service-defaults", "Name": "other", "Protocol": "http"})
        with at_most_lines(100):
            self.clock.pump([0] * 5)

    def slow_down(self) -> None:
        """Let each step of long work take a turn of its own, one second after the previous one."""
        self.served.context.slices = TimeSlicer(self.clock, 0.0, 1.0)

    @slow
    def test_manyRoutes(self) -> None:
        """The work for one more route is spread over turns: none has a tenth of it."""
        self.write(GATEWAY)
        for number in range(100):
            self.write({**ROUTE, "Name": f"r{number}", "Services": [{"Name": f"db{number}"}]})
        self.clock.pump([0] * 5)
        self.slow_down()
        self.write(ROUTE)
        counter, turns = LineCounter(), []
        while self.clock.getDelayedCalls():
            before = counter.lines
            with counter.counting():
                self.clock.advance(1)
            turns.append(counter.lines - before)
        self.assertIn("r", self.bound())
        self.assertLess(max(turns), sum(turns) / 10)

    def test_writeBetweenSteps(self) -> None:
        """A change of a service's protocol takes effect, between whichever two steps of the work it is written."""
        self.write(GATEWAY)
        self.write(ROUTE)
        self.slow_down()
        for steps in range(12):
            self.write({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"})
            self.clock.pump([1] * 40)
            self.write({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp", "Meta": {"a": "b"}})
            self.clock.pump([1] * steps)
            self.write({"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
            self.clock.pump([1] * 40)
            self.assertEqual(self.bound(), [], steps)

    def test_oneMoment(self) -> None:
        """A route stays bound if it moves to another service while the work runs, and its old one becomes unfit."""
        self.write(GATEWAY)
        self.write({**ROUTE, "Name": "first", "Parents": [{"Name": "other"}], "Services": [{"Name": "other"}]})
        self.write(ROUTE)
        self.clock.pump([0] * 5)
        self.slow_down()
        self.write(GATEWAY | {"Meta": {"a": "b"}})
        self.clock.advance(0)
        self.write({**ROUTE, "Services": [{"Name": "new"}]})
        self.write({"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
        for _ in range(40):
            self.clock.advance(1)
            self.assertEqual(self.bound(), ["r"])

    def test_stopBetweenSteps(self) -> None:
        """The work ends when leadership is lost."""
        self.slow_down()
        self.write(GATEWAY)
        self.clock.advance(0)
        self.duty.stopService()
        self.assertEqual((self.clock.getDelayedCalls(), self.bound()), ([], None))

    def test_refusedStatus(self) -> None:
        """Routes are bound although the status of one cannot be written, also if the writes need several batches."""
        propose = self.consensus.propose
        self.write(GATEWAY)
        for number in range(STEP_ROWS):
            self.write({**ROUTE, "Name": f"r{number}"})

        def refuse_one(data, request):
            return fail(InvalidRequest("no")) if request.entry.name == "r0" else propose(data, request)

        self.patch(self.consensus, "propose", refuse_one)
        self.clock.pump([0] * 5)
        self.assertEqual(len(self.bound()), STEP_ROWS)

    def test_fullDisk(self) -> None:
        """A failed write is retried."""
        self.write(GATEWAY)
        self.consensus.refused = DiskFull()
        self.clock.pump([0] * 5)
        self.assertIsNone(self.bound())
        self.consensus.refused = None
        self.clock.pump([RETRY_SECONDS, 0])
        self.assertEqual(self.bound(), [])

    def test_leadershipIsLost(self) -> None:
        """A former leader writes nothing; the next one writes the missing changes."""
        self.duty.stopService()
        self.write(GATEWAY)
        self.clock.pump([100] * 5)
        self.assertIsNone(self.bound())
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.duty.startService()
        self.assertEqual(self.bound(), [])
