"""How the commands add up the pages of the leaders, which are given here."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.commands.calls.caller_lines import NAMES_MAX, UNCERTAIN_LINES_MAX
from txconsul.cli.commands.calls.rehearsed_entries import in_requests
from txconsul.records.mesh.call_constants import NOT_SET, PATH, PERIOD_SECONDS, GapCode

NOW, RECENT, OLD = "2026-03-01T00:00:00Z", "2026-02-28T00:00:00Z", "2026-01-01T00:00:00Z"
DB = {"Name": "db", "Instances": 1, "Since": OLD, "UnwatchedSeconds": 0, "Gaps": []}


def page(**fields):
    """Return a leader's response, by default one that shows that nobody is cut off."""
    complete = {"Now": NOW, "Hidden": False, "Calls": [], "Destinations": [DB], "Period": PERIOD_SECONDS}
    return answer(json.dumps(complete | fields))


def row(source="web", destination="db", **fields):
    """Return a caller that may be cut off."""
    seen = {"SourceDatacenter": "dc1", "Count": 7, "LastSeen": RECENT}
    return {"Source": source, "Destination": destination, "Effect": "depends", **seen, **fields}


def with_gap(code, reason):
    """Return the record of C{db} with one gap."""
    return [DB | {"Gaps": [reason], "GapDetails": [{"Code": code, "Reason": reason, "Instances": 1}]}]


def rehearse(*flags, gossip=None, **responses):
    """Rehearse default deny. @param gossip: the datacenters that it knows; by default those with a response."""
    answers = {f"POST {PATH}?dc={name}": response for name, response in responses.items()}
    answers["GET /v1/catalog/datacenters"] = answer(json.dumps(gossip or [*responses]))
    answers["GET /v1/config/proxy-defaults/global"] = answer("", 404)
    return invoke("intention", "observed", "-default-policy=deny", *flags, agent=FakeAgent(answers))


class GapTests(SynchronousTestCase):
    def assertGap(self, code, *flags, **responses):
        outcome = rehearse("-format=json", *flags, **responses)
        self.assertEqual((outcome.status, json.loads(outcome.out)["GapCodes"]), (3, [code]))

    def test_nobody(self):
        """Complete pages of all datacenters give the status 0."""
        self.assertEqual(rehearse(dc1=page(Crossings="a"), dc2=page(Crossings="a")).status, 0)

    def test_oldRelease(self):
        """A page without the period that was asked for proves nothing."""
        for period in 0, 60:
            self.assertGap(GapCode.OLD_RELEASE, dc1=page(), dc2=page(Period=period))

    def test_callersOfOldRelease(self):
        """The callers and the gaps of a leader of 0.17 are still named."""
        outcome = rehearse(dc1=page(Period=0, Calls=[row()], Destinations=[DB | {"Gaps": ["db1 on a: its words"]}]))
        self.assertEqual(outcome.status, 2)
        self.assertIn("Calls of db are not known: db1 on a: its words.", outcome.err)

    def test_onlyKnownToLeader(self):
        """A datacenter that gossip has forgotten is a gap, and only then does the command advise to forget it."""
        down, names = answer("No path to datacenter", 500), ["dc1", "dc2"]
        self.assertGap(GapCode.NO_RESPONSE, gossip=["dc1"], dc1=page(Datacenters=names), dc2=down)
        errors = [rehearse(gossip=one, dc1=page(Datacenters=names), dc2=down).err for one in (["dc1"], names)]
        self.assertEqual(["datacenter forget dc2" in text for text in errors], [True, False])

    def test_routesDiffer(self):
        """Datacenters that disagree about the routes between them are a gap."""
        self.assertGap(GapCode.ROUTES_DIFFER, dc1=page(Crossings="a"), dc2=page())

    def test_oneDatacenter(self):
        """The rehearsal of one datacenter's default policy asks the others only if routes lead there."""
        down, names = answer("No path to datacenter", 500), ["dc1", "dc2"]
        self.assertEqual(rehearse("-datacenter=dc1", dc1=page(Datacenters=names), dc2=down).status, 0)
        self.assertGap(GapCode.NO_RESPONSE, "-datacenter=dc1", dc1=page(Datacenters=names, Crossings="a"), dc2=down)

    def test_hidden(self):
        """A token that may not read all destinations gets a gap."""
        self.assertGap(GapCode.HIDDEN, dc1=page(Hidden=True))

    def test_unknownCode(self):
        """A gap of a later release counts."""
        self.assertGap("later", dc1=page(Destinations=with_gap("later", "a new reason")))

    def test_adviceByCode(self):
        """The advice follows from a gap's code, whatever its words are."""
        gaps = with_gap(GapCode.NOT_SET, "other words"), with_gap(GapCode.MISSES_CALLS, NOT_SET)
        self.assertEqual(["switch it on" in rehearse(dc1=page(Destinations=one)).err for one in gaps], [True, False])


class LineTests(SynchronousTestCase):
    def lines(self, *calls):
        return rehearse(dc1=page(Calls=calls)).out.decode().splitlines()

    def test_route(self):
        """A caller that only may need an allow is named with the route that is the reason."""
        self.assertEqual(
            self.lines(row("web", "spare", ArrivedAt="db", Route="store", RouteKind="failover")),
            [
                "May cut off web => spare: count 7, last seen 24h ago, at db."
                " The failover of store may send calls to spare"
            ],
        )

    def test_mostCertain(self):
        """A caller with several reasons has one line, with the most certain one."""
        lines = self.lines(row(ArrivedAt="a", Route="db", RouteKind="split"), row(Effect="denied"))
        self.assertEqual(lines, ["Would cut off web => db: count 7, last seen 24h ago"])

    def test_manyCallers(self):
        """Thousands of callers with one reason are one line, while each certain one keeps its own."""
        uncertain = [row(f"web{number}", ArrivedAt="a", Route="db", RouteKind="transparent") for number in range(2000)]
        lines = self.lines(*uncertain, *(row(f"cron{number}", Effect="denied") for number in range(100)))
        self.assertEqual(len(lines), 101)
        self.assertRegex(lines[-1], f"^May cut off 2000 callers of db: web0, .* and {2000 - NAMES_MAX} more. A transp")

    def test_manyDestinations(self):
        """The lines for very many destinations end with a sum."""
        lines = self.lines(*(row("web", f"db{number}") for number in range(2000)))
        self.assertEqual(len(lines), UNCERTAIN_LINES_MAX + 1)
        self.assertRegex(lines[-1], f"^May cut off {2000 - UNCERTAIN_LINES_MAX} more, at db")


class RequestTests(SynchronousTestCase):
    def test_oneRequestDecides(self):
        """Exactly one request decides about each name. It has that name's entry, and that for all destinations."""
        entries = [{"Name": f"Db{number}", "Sources": [{"Name": "a" * 500}]} for number in range(100)]
        parts = in_requests([*entries, wildcard := {"Name": "*"}])
        self.assertGreater(len(parts), 2)
        for entry in entries:
            (part,) = (part for part in parts if part.decides(entry["Name"].lower()))
            self.assertTrue(entry in part.entries and wildcard in part.entries)
        for name in "*", "other":
            self.assertEqual(sum(part.decides(name) for part in parts), 1)
