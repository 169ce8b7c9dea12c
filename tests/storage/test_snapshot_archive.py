"""Snapshot archives: Consul's own can be read, the result is the same, and invalid ones are refused."""

import gzip
import hashlib
import tarfile
import zlib
from collections.abc import Sequence
from io import BytesIO
from itertools import product
from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, vectors
from txconsul.errors import Corrupt
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.snapshot_archive import ArchiveReader, encode_meta, open_archive, write_archive
from txconsul.testing.contracts.stores import SERVERS

STATE = bytes(range(256)) * 5
META = SnapshotMeta(id="2-3-4", index=3, term=2, configuration=SERVERS, size=len(STATE))
LINE = encode_meta(META)


def archive(meta: SnapshotMeta = META, state: bytes = STATE) -> bytes:
    """Return an archive of this program."""
    return b"".join(write_archive(meta, BytesIO(state), 1_700_000_000))


def sums(**members: bytes) -> bytes:
    """Return the lines of SHA256SUMS; underscores replace points in the names."""
    return "".join(
        f"{hashlib.sha256(data).hexdigest()}  {name.replace('_', '.')}\n" for name, data in members.items()
    ).encode()


SUMS = sums(state_bin=STATE, meta_json=LINE)


def tar(members: Sequence[tuple[str, bytes]], tail: bytes = b"", kind: bytes = tarfile.REGTYPE) -> bytes:
    """Return a tar archive with any members."""
    plain = b""
    for name, data in members:
        info = tarfile.TarInfo(name)
        info.size, info.type = len(data), kind
        plain += info.tobuf(tarfile.USTAR_FORMAT) + data + bytes(-len(data) % 512)
    return gzip.compress(plain + bytes(1024) + tail, mtime=0)


def read(data: bytes, piece: int = 1 << 16, **limits: int) -> tuple[SnapshotMeta, bytes]:
    """Read an archive that arrives in pieces."""
    spool = BytesIO()
    reader = ArchiveReader(spool, **limits)
    for at in range(0, len(data), piece):
        reader.feed(data[at : at + piece])
    return reader.finish(), spool.getvalue()


class ArchiveTests(SynchronousTestCase):
    """Reading and writing."""

    def test_consulsArchive(self) -> None:
        """
        The archive of a real server is read, its checksums are verified, and it is written again with the same members.
        """
        for vector in vectors.load("snapshot_archive"):
            given_bytes = vectors.data(vector)
            meta, spool = open_archive(BytesIO(given_bytes), BytesIO())
            state = spool.read()
            self.assertEqual((meta.id, meta.size), (vector["decoded"]["meta.json"]["ID"], len(state)))
            again = archive(meta, state)
            self.assertEqual(read(again), (meta, state))
            members = []
            for data in (given_bytes, again):
                with tarfile.open(fileobj=BytesIO(data)) as opened:
                    members.append([(m.name, m.mode, opened.extractfile(m).read()) for m in opened])  # type: ignore[union-attr]
            theirs, ours = ({name: (mode, data) for name, mode, data in one} for one in members)
            self.assertEqual(theirs.keys(), ours.keys())
            for name in ("meta.json", "state.bin"):
                self.assertEqual(theirs[name], ours[name])
            self.assertEqual(*(sorted(one["SHA256SUMS"][1].splitlines()) for one in (theirs, ours)))

    def test_anyPieces(self) -> None:
        """An archive gives the same metadata and state whether it is read byte by byte, in larger pieces or at once."""
        data = archive()
        for piece in (1, 7, 512, len(data)):
            self.assertEqual(read(data, piece), (META, STATE))

    def test_crcStaysHome(self) -> None:
        """The CRC of a snapshot on disk is not in the archive."""
        self.assertIsNone(read(archive(SnapshotMeta(size=1, crc=bytes(8)), b"x"))[0].crc)

    def test_anyOrder(self) -> None:
        """The order of members does not matter."""
        members = [("SHA256SUMS", SUMS), ("state.bin", STATE), ("meta.json", LINE)]
        self.assertEqual(read(tar(members)), (META, STATE))
        self.assertEqual(read(tar(members[::-1])), (META, STATE))

    def test_emptyState(self) -> None:
        """An archive with an empty state is written and read back unchanged."""
        meta = SnapshotMeta(id="2-3-4")
        self.assertEqual(read(archive(meta, b"")), (meta, b""))

    def test_largeState(self) -> None:
        """A state of 6 MiB is written as an archive in more than 10 pieces, and is read back unchanged."""
        state = Random(1).randbytes(3 << 20) + bytes(3 << 20)
        meta = SnapshotMeta(id="2-3-4", size=len(state))
        pieces = list(write_archive(meta, BytesIO(state), 0))
        self.assertGreater(len(pieces), 10)
        self.assertEqual(read(b"".join(pieces), 1000), (meta, state))

    def test_stateOfAnotherLength(self) -> None:
        """A state with another length than in its metadata is refused."""
        for state in (STATE[:-1], STATE + b"x"):
            self.assertRaises(Corrupt, archive, META, state)


class BadArchiveTests(SynchronousTestCase):
    """Each error has its own text."""

    def refused(self, data: bytes, text: str, **limits: int) -> None:
        """Check the error, for several sizes of the pieces."""
        for piece in (1 << 20, 100):
            error = self.assertRaises(Corrupt, read, data, piece, **limits)
            self.assertIn(text, str(error))

    def test_faults(self) -> None:
        """
        An archive with a missing, unknown, duplicate or invalid member, or with a wrong checksum, is refused with an
        error that names the fault.
        """
        meta, state, check = ("meta.json", LINE), ("state.bin", STATE), ("SHA256SUMS", SUMS)
        for members, text in [
            ([], "meta.json is missing"),
            ([meta, state], "SHA256SUMS is missing"),
            ([meta, check], "state.bin is missing"),
            ([state, check], "meta.json is missing"),
            ([meta, state, check, meta], "duplicate member meta.json"),
            ([meta, state, check, ("etc/passwd", b"x")], "unexpected member 'etc/passwd'"),
            ([meta, state, ("SHA256SUMS", sums(meta_json=LINE))], "no sum of state.bin"),
            ([meta, state, ("SHA256SUMS", sums(meta_json=b"", state_bin=STATE))], "wrong checksum of meta.json"),
            ([meta, ("state.bin", STATE[::-1]), check], "wrong checksum of state.bin"),
            ([meta, state, ("SHA256SUMS", SUMS + sums(extra=b""))], "unknown file 'extra'"),
            ([meta, state, ("SHA256SUMS", SUMS + SUMS)], "invalid line"),
            ([meta, state, ("SHA256SUMS", b"hello\n")], "invalid line"),
            ([("meta.json", b"{"), state, ("SHA256SUMS", sums(meta_json=b"{", state_bin=STATE))], "meta.json: "),
            ([meta, ("state.bin", b"x"), ("SHA256SUMS", sums(meta_json=LINE, state_bin=b"x"))], "has 1 bytes"),
            ([meta, state, ("SHA256SUMS", bytes(5000))], "SHA256SUMS has 5000 bytes, more than 4096"),
        ]:
            self.refused(tar(members), text)

    def test_otherKinds(self) -> None:
        """Links, directories and extended headers are refused."""
        for kind in (tarfile.SYMTYPE, tarfile.DIRTYPE, tarfile.XHDTYPE, tarfile.GNUTYPE_LONGNAME):
            self.refused(tar([("meta.json", b"")], kind=kind), "unexpected member")

    def test_gzipMembers(self) -> None:
        """An archive may consist of several gzip members, wherever they are divided."""
        plain = gzip.decompress(archive())
        for at, piece in product((0, 700, len(plain) - 10, len(plain)), (1, 1 << 16)):
            self.assertEqual(read(gzip.compress(plain[:at]) + gzip.compress(plain[at:]), piece), read(archive()))

    def test_tails(self) -> None:
        """Only zeros may follow the last member, and their number is limited."""
        members = [("meta.json", LINE), ("state.bin", STATE), ("SHA256SUMS", SUMS)]
        self.assertEqual(read(tar(members, bytes(10_240))), (META, STATE))
        self.refused(tar(members, b"x"), "extra data after the last member")
        self.refused(tar(members, bytes(1 << 20)), "extra data after the last member")
        self.refused(tar(members) + b"more", "extra data after the end")

    @slow
    def test_bombs(self) -> None:
        """A small archive cannot make the reader store more than the limits."""
        huge = bytes(50_000_000)
        self.refused(
            tar([("state.bin", huge)]), "state.bin has 50000000 bytes, more than 1000000", state_bytes_max=1_000_000
        )
        self.refused(tar([("meta.json", huge)]), "meta.json has 50000000 bytes")
        self.refused(gzip.compress(huge), "extra data after the last member")

    @slow
    def test_cutAnywhere(self) -> None:
        """An incomplete archive is refused, wherever it ends."""
        data = archive()
        for at in range(len(data)):
            self.assertRaises(Corrupt, read, data[:at])

    @given(st.integers(0, 3000), st.binary(max_size=30), st.integers(0, 30))
    def test_changedBytes(self, at: int, junk: bytes, gone: int) -> None:
        """Changed bytes, compressed or not, give the same archive or L{Corrupt}."""
        packed, plain = archive(), gzip.decompress(archive())
        for data in (
            packed[:at] + junk + packed[at + gone :],
            zlib.compress(plain[:at] + junk + plain[at + gone :], wbits=31),
        ):
            try:
                meta, state = read(data)
            except Corrupt:
                continue
            self.assertEqual((meta, state), (META, STATE))
