"""A server's memory stops growing when its histories are full."""

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from tests.memory.census import Census
from tests.memory.limits import LIMITS
from txconsul.acl import token_uses
from txconsul.features.doctor.timeline import load
from txconsul.state.catalog import check_history

#: The checks that change in one round, and the tokens that are used in it.
ROUND = 20


@slow
class FullHistoryTests(LoggingTestCase):
    def test_growthEnds(self):
        """
        Once the histories of check changes and token uses are full, further checks and tokens hardly add to a server's
        objects.
        """
        self.patch(token_uses, "GENERATION_MAX", ROUND // 4)
        self.patch(check_history, "CHECKS_MAX", ROUND)
        self.patch(check_history, "RECENT_MAX", ROUND)
        self.patch(check_history, "CHANGES_MAX", 3)
        self.patch(load, "POINTS", 1)
        server = self.start(acl=acl(), cache={"max_bytes": 0})["server1"]
        secrets = [ask(server, "PUT", "acl/token", {}).json()["SecretID"] for _ in range(5 * ROUND)]
        uncounted = [name for name in LIMITS if not name.startswith(("CheckHistory", "TokenUses", "LoadHistory"))]

        def set_status(numbers, status):
            checks = [{"Name": f"check{number}", "Status": status} for number in numbers]
            node = {"Node": "node", "Address": "10.9.0.1", "Checks": checks}
            self.assertEqual(ask(server, "PUT", "catalog/register", node).status, 200)

        def size_after(rounds):
            for round in rounds:
                numbers = range(round * ROUND, (round + 1) * ROUND)
                for status in ("critical", "passing") * 2:
                    set_status(numbers, status)
                for number in numbers:
                    ask(server, "GET", "kv/key", secret=secrets[number])
                self.cluster.advance(60)
            return Census([server], uncounted).sizes

        for status in ("critical", "passing"):  # a check's first change also adds to an index
            set_status(range(5 * ROUND), status)
        first, full, later = size_after([]), size_after([0, 1]), size_after([2, 3, 4])
        self.assertGreater(full["CheckHistory.changes[][]"], first["CheckHistory.changes[][]"])
        self.assertLess((later - full).total(), ROUND, later - full)
