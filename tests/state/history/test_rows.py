"""The space of the history."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.state.history import rows
from txconsul.state.history.authors import ChangeAuthor
from txconsul.state.history.rows import ChangeRows, RecordedChange


class SpaceTests(SynchronousTestCase):
    def setUp(self):
        self.patch(rows, "BYTES_MAX", 40_000)
        self.rows, self.index = ChangeRows(), 0

    def add(self, kind, accessor, auth_method="", name=""):
        self.index += 1
        author = ChangeAuthor("token", accessor, name, auth_method)
        self.rows.add(RecordedChange(self.index, self.index, kind, "create", "id", "", author, "", b"c" * 98, 98))

    def indexes(self, kind):
        return [row.index for row in self.rows if row.kind == kind]

    def test_flood(self):
        """An author's flood of one kind drops only its own rows of that kind."""
        self.add("policy", "leaked")
        self.add("token", "ann")
        for _ in range(500):
            self.add("token", "leaked")
        self.assertEqual((self.indexes("policy"), self.indexes("token")), ([1], [2, *range(425, 503)]))

    def test_logins(self):
        """The tokens of one auth method count as one author."""
        self.add("mesh", "ann")
        for number in range(500):
            self.add("mesh", f"login{number}", "sso")
        self.assertEqual(self.indexes("mesh")[0], 1)

    def test_usersOfMethod(self):
        """One user's flood leaves the rows of the other users of its auth method."""
        self.add("mesh", "ann", "sso")
        for _ in range(500):
            self.add("mesh", "bob", "sso")
        self.assertEqual(self.indexes("mesh")[0], 1)

    def test_userWithManyLogins(self):
        """The tokens whose names differ only in their final number are of one user."""
        for _ in range(2):
            self.add("mesh", "login", "sso", "ann-17")
        for number in range(500):
            self.add("mesh", f"login{number}", "sso", f"bob-{number}")
        self.assertEqual(self.indexes("mesh")[:2], [1, 2])

    def test_oldest(self):
        """Without a large author, the oldest rows go, and a gap of their kind stands at the newest of them."""
        for number in range(100):
            self.add("mesh", f"author{number}")
        self.assertEqual(self.indexes("mesh"), [*range(21, 101)])
        self.assertEqual({kind: gap.index for kind, gap in self.rows.gaps.items()}, {"mesh": 20})

    def test_expiryFreesNothing(self):
        """The same rows stay, whether or not a server has dropped old contents in between."""
        for number in range(100):
            self.add("mesh", f"author{number}")
            self.rows.drop_contents(self.index)
        self.assertEqual(self.indexes("mesh"), [*range(21, 101)])
