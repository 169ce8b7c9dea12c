"""txconsul operator raft recover, on data directories."""

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import Outcome, invoke
from txconsul.records.codec import gomsgpack
from txconsul.records.raft.log import Configuration, Entry, EntryType, Server
from txconsul.storage.directory import DataDirectory, store_node_id
from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog

OWN = "39b6140d-993f-4d8b-96a4-3c78cbb2ee7d"


@slow
class RecoverTests(SynchronousTestCase):
    """The data directory of one of three servers."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        self.directory = DataDirectory(self.path)
        self.directory.open()
        store_node_id(self.directory.node_id, OWN)
        self.directory.close()

    def write(self, *ids: str) -> None:
        """The log of such a server."""
        servers = tuple(Server(id=id, address=f"10.0.0.{place}:8300") for place, id in enumerate(ids, 1))
        group = gomsgpack.encode(Configuration(servers=servers))
        log = SegmentLog(str(self.directory.raft), Inline())
        log.append(
            [Entry(index=1, term=1, type=EntryType.CONFIGURATION, data=group), Entry(index=2, term=7, data=b"x")]
        )
        self.successResultOf(log.sync())
        self.successResultOf(log.close())

    def recover(self, *flags: str) -> Outcome:
        """Run the command."""
        return invoke("operator", "raft", "recover", f"-data-dir={self.path}", *flags)

    @property
    def peers(self) -> Path:
        """The content of the peers file."""
        return self.directory.raft / "peers.json"

    def test_shown(self) -> None:
        """The command shows how new the data is, and the servers of the cluster. It changes nothing."""
        self.write(OWN, "b", "c")
        outcome = self.recover()
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        for text in (OWN, "term 7, index 2\n", "b                                     10.0.0.2:8300  true\n"):
            self.assertIn(text, outcome.out.decode())
        self.assertIn("Choose the server with the highest term.", outcome.out.decode())
        self.assertFalse(self.peers.exists())

    def test_aloneFalse(self) -> None:
        """A word after -alone is not its value, so "-alone false" is refused and starts no recovery."""
        self.write(OWN, "b", "c")
        self.assertEqual((self.recover("-alone", "false").status, self.peers.exists()), (1, False))

    def test_alone(self) -> None:
        """-alone makes the server the only one, at its old address or at that of -address."""
        self.write("b", OWN, "c")
        for flags, address in (((), "10.0.0.2:8300"), (("-address=10.9.0.1:8300",), "10.9.0.1:8300")):
            self.assertEqual(self.recover("-alone", *flags).status, 0)
            expected = [{"id": OWN, "address": address, "non_voter": False}]
            self.assertEqual(json.loads(self.peers.read_text()), expected)

    def test_unknownAddress(self) -> None:
        """A server that was no member needs -address."""
        self.write("b", "c")
        self.assertIn("Give its IP:port with -address", self.recover("-alone").err)
        self.assertIn("has no port", self.recover("-alone", "-address=10.9.0.1").err)
        self.assertFalse(self.peers.exists())

    def test_refused(self) -> None:
        """C{raft recover} fails if an agent runs, if there is no data, and if there is no data directory."""
        self.assertIn("there is nothing to recover", self.recover("-alone").err)
        self.directory.open()
        self.addCleanup(self.directory.close)
        outcome = self.recover("-alone")
        self.assertEqual(outcome.status, 1)
        self.assertIn("another txconsul uses it", outcome.err)
        elsewhere = self.path / "elsewhere"
        outcome = invoke("operator", "raft", "recover", f"-data-dir={elsewhere}")
        self.assertIn("is no data directory of txconsul", outcome.err)
        self.assertFalse(elsewhere.exists())

    def test_flags(self) -> None:
        """-data-dir is required, and -address needs -alone."""
        self.assertEqual(invoke("operator", "raft", "recover").err, "Must specify -data-dir\n")
        self.assertEqual(self.recover("-address=a:1").err, "-address needs -alone\n")
