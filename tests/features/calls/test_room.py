"""Who loses rows when the room for all destinations is full."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import new_seeds
from tests.features.calls.leading import CallLeader
from txconsul.basics.steps import finish
from txconsul.features.calls import room
from txconsul.features.calls.room import heaviest


class HeaviestTests(SynchronousTestCase):
    def test_largest(self):
        """Of unrelated names, the largest loses, also if it is the beginning of another."""
        self.assertEqual(finish(heaviest({"api": 5, "db": 9, "db2": 3}, 2)), ["db"])

    def test_team(self):
        """A prefix with over half of the rows loses alone and enough, however small its destinations are."""
        for seed in new_seeds(100):
            random = Random(seed)

            def names(prefix, count, random=random):
                return (prefix + "".join(random.choices("ab", k=random.randint(0, 8))) for _ in range(count))

            others = {name: random.randint(1, 20) for name in names("a", 6) if not name.startswith("aab")}
            team = {name: random.randint(1, 5) for name in names("aab", 300)}
            amount = random.randint(1, 10)
            self.assertGreater(sum(team.values()), sum(others.values()))
            losers = finish(heaviest(others | team, amount))
            self.assertEqual(others.keys() & losers, set(), seed)
            self.assertGreaterEqual(sum(map(team.get, losers)), amount, seed)


class FullRoomTests(SynchronousTestCase):
    """C{db} has the largest record. Another team has many small ones."""

    def setUp(self):
        self.patch(room, "ALL_ROWS_MAX", 20)
        self.leader = CallLeader()
        self.team = [f"team-{number}" for number in range(12)]
        self.leader.serve("db", *self.team)
        self.leader.wait(1)
        self.leader.call("db", *"abcde")

    def fill(self, **fields):
        """Report the team's callers, and then a new one of C{db}. Return the rows, and the records by their names."""
        for name in self.team:
            self.leader.call(name, "x", "y", **fields)
        self.leader.call("db", "new")
        page = self.leader.page()
        return page["Calls"], {one["Name"]: one for one in page["Destinations"]}

    def test_otherTeam(self):
        """The record of C{db} stays complete, and gets its new caller. Each record that has lost rows is a gap."""
        calls, records = self.fill()
        rows = {name: sum(one["Destination"] == name for one in calls) for name in records}
        self.assertEqual((len(calls) <= 20, rows["db"], records["db"]["Gaps"]), (True, 6, []))
        self.assertEqual([name for name in self.team if rows[name] < 2 and "Since" in records[name]], [])

    def test_denied(self):
        """Denied callers get half of the room, and their loss ends no record."""
        calls, records = self.fill(allowed=False)
        self.assertLessEqual(sum(not one["Allowed"] for one in calls), 10)
        self.assertEqual([name for name, one in records.items() if "Since" not in one], [])
