"""The file by which an operator sets the members of a group that has lost its quorum."""

import json
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.server.peers_file import BadPeers, PeersFile, PeersFileServer, find_peers_file
from txconsul.records.raft.log import Configuration, Server, Suffrage

#: What the server knew before.
LATEST = Configuration(servers=(Server(id="id-a", address="10.0.0.1:8300"), Server(id="id-b", address="10.0.0.2:8300")))


class PeersFileTests(SynchronousTestCase):
    """The file peers.json."""

    def setUp(self) -> None:
        self.raft = Path(self.mktemp())
        self.raft.mkdir()
        self.file = PeersFile(self.raft)

    def take(self, content: Any) -> list[tuple[str, str, int]]:
        """Return the servers of the group for this content of the file."""
        self.file.path.write_text(content if isinstance(content, str) else json.dumps(content))
        return [(one.id, one.address, one.suffrage) for one in self.file.configuration(LATEST).servers]

    def test_servers(self) -> None:
        """Each server has its id, address and suffrage. Without C{non_voter}, it is a voter."""
        found = self.take([{"id": "x", "address": "h:1"}, {"id": "y", "address": "[::1]:2", "non_voter": True}])
        self.assertEqual(found, [("x", "h:1", Suffrage.VOTER), ("y", "[::1]:2", Suffrage.NONVOTER)])

    def test_addresses(self) -> None:
        """Servers that are named by their addresses, as old ones were, keep the ids that they are known by."""
        self.assertEqual(self.take(["10.0.0.2:8300"]), [("id-b", "10.0.0.2:8300", Suffrage.VOTER)])

    def test_refused(self) -> None:
        """An invalid file is refused, with its name and the reason."""
        one = {"id": "x", "address": "h:1"}
        for content, reason in (
            ("", "not a list of servers"),
            ("\xff[]", "not a list of servers"),
            ({"servers": []}, "not a list of servers"),
            ([], "need at least one voter"),
            ([{**one, "non_voter": True}], "need at least one voter"),
            ([one, one], "two servers with the same id"),
            ([one, {**one, "id": "y"}], "two servers with the same address"),
            ([{**one, "nonvoter": True}], "unknown field `nonvoter`"),
            ([{"id": "x"}], "missing required field `address`"),
            ([{**one, "address": "10.0.0.1"}], "the address '10.0.0.1' has no port"),
            ([{**one, "id": ""}], "needs both an id and an address"),
            (["10.0.0.9:8300"], "the id of the server at 10.0.0.9:8300 is not known here"),
        ):
            error = self.assertRaises(BadPeers, self.take, content)
            self.assertIn(f"{self.file.path}: ", str(error))
            self.assertIn(reason, str(error))

    def test_once(self) -> None:
        """
        After C{peers.json} is marked as used, it is no longer found, and only C{peers.info} is left in the directory.
        """
        self.assertIsNone(find_peers_file(self.raft))
        self.file.write([PeersFileServer("x", "h:1")])
        found = find_peers_file(self.raft)
        assert found is not None
        self.assertEqual(found.configuration(LATEST).servers, (Server(id="x", address="h:1"),))
        found.used()
        self.assertIsNone(find_peers_file(self.raft))
        self.assertEqual([one.name for one in self.raft.iterdir()], ["peers.info"])
