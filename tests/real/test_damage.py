"""
Data directories that were damaged, are in use, are newer than the program, or are full.
"""

import atexit
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from random import Random
from unittest import SkipTest

from tests.real.process import AGENT, Process, ProcessTestCase
from txconsul.storage.log_segment_format import BATCHES_FROM, decode_batch_header, decode_segment_header

#: Writes, each in a batch of its own.
WRITES = 8


class DamageTests(ProcessTestCase):
    """With damaged data, the start fails with a message that names the file, or drops an unfinished write."""

    #: The data directory of an agent that was killed after some writes, made by the first test.
    written: Path | None = None

    def setUp(self) -> None:
        """A data directory with some writes in it, which no process uses."""
        super().setUp()
        if DamageTests.written is None:
            process = self.started()
            for number in range(WRITES):
                self.put(f"key/{number}", b"value %d" % number)
            process.kill()
            DamageTests.written = Path(tempfile.mkdtemp(prefix="txc-"))
            atexit.register(shutil.rmtree, DamageTests.written, ignore_errors=True)
            shutil.copytree(self.data, DamageTests.written / "data")
        else:
            shutil.copytree(DamageTests.written / "data", self.data)
        self.segment = self.data / "raft" / "000000000001.log"

    def refused(self, *patterns: str) -> str:
        """Start on the data, see it end with status 1 and these words; what it wrote."""
        process = self.run_agent("-config-file", self.configuration())
        self.assertEqual(process.wait(), 1, process.output)
        for pattern in patterns:
            self.assertIn(pattern, process.output)
        self.assertNotIn("Traceback", process.output)
        return process.output

    def again(self) -> Process:
        """Start on the data, and see it serve."""
        process = self.run_agent("-config-file", self.configuration())
        self.wait_until_it_serves(process)
        return process

    def batches(self) -> list[tuple[int, int]]:
        """The start and end of each batch in the log."""
        data = self.segment.read_bytes()
        salt = decode_segment_header(data).salt
        found, at = [], BATCHES_FROM
        while any(data[at:]):
            end = decode_batch_header(data, at, salt, at).end
            found.append((at, end))
            at = end
        return found

    def flip(self, path: Path, offset: int) -> None:
        """Flip one bit."""
        with path.open("r+b") as file:
            file.seek(offset)
            byte = file.read(1)[0]
            file.seek(offset)
            file.write(bytes([byte ^ 0x10]))

    def test_flippedBitInTheLog(self) -> None:
        """A bit that flipped in a write that others follow stops the start; file and offset are named."""
        start, end = self.batches()[3]
        self.flip(self.segment, (start + end) // 2)
        output = self.refused(str(self.segment), f"offset {start}")
        self.assertEqual(len(re.findall(re.escape(str(self.segment)), output)), 1, output)

    def test_flippedBitInTheSegmentHeader(self) -> None:
        """A flipped bit in a segment's header stops the start, and the file is named."""
        self.flip(self.segment, 20)
        self.refused(str(self.segment), "segment header")

    def test_rebuiltFiles(self) -> None:
        """Damaged files that can be rebuilt without loss are named in the log, and the server starts with its data."""
        process = self.again()
        self.assertEqual(self.ask("GET", "/v1/snapshot").status, 200)
        self.stopped(process)
        (snapshot,) = (self.data / "raft" / "snapshots").iterdir()
        flipped = [snapshot / "state.bin", self.data / "raft" / "vote"]
        for path in flipped:
            self.flip(path, 24)
        emptied = [self.data / name for name in ("server_metadata.json", "format", "raft/newest", "watches.json")]
        for path in [*emptied, *(self.data / name for name in ("lock", "raft/peers.info", "serf/local.snapshot"))]:
            path.write_bytes(b"")
        process = self.again()
        self.assertEqual(self.value("key/0"), b"value 0")
        for path in (*flipped, *emptied):
            self.assertIn(str(path), process.output)
        self.assertNotIn("Traceback", process.output)

    def test_garbageInAgentFiles(self) -> None:
        """Files that are not part of Raft never stop the start, whatever bytes they have."""
        settings = {
            "node_id": (self.data / "node-id").read_text(),
            "kv_events": {"enabled": True},
            "acl": {"enable_token_persistence": True},
        }
        process = self.started(**settings)
        self.ask("PUT", "/v1/agent/service/register", '{"Name": "web", "Check": {"TTL": "1h"}}')
        self.ask("PUT", "/v1/agent/check/pass/service:web")
        self.stopped(process)
        paths = [path for path in self.data.rglob("*") if path.is_file() and "raft" not in path.parts]
        paths += [self.data / "acl-tokens.json", self.data / "watches.json"]
        for garbage in (b'{"\xff\xfe', b"[" * 5000, b"null"):
            for path in paths:
                if path.name != "format":
                    path.write_bytes(garbage)
            process = self.started(**settings)
            self.assertEqual(self.value("key/0"), b"value 0")
            self.stopped(process)
            self.assertNotIn("Traceback", process.output)

    def test_tornTail(self) -> None:
        """An incomplete last write is removed with a warning. All earlier writes are there."""
        start, end = self.batches()[-1]
        whole = self.segment.read_bytes()
        tails: dict[str, Callable[[bytes], bytes]] = {
            "half of it": lambda batch: batch[: len(batch) // 2] + bytes(len(batch) - len(batch) // 2),
            "garbage": lambda batch: Random(1).randbytes(len(batch)),
            "a flipped bit": lambda batch: batch[:-3] + bytes([batch[-3] ^ 1]) + batch[-2:],
        }
        for what, torn in tails.items():
            shutil.rmtree(self.data)
            shutil.copytree(self.written / "data", self.data)
            self.segment.write_bytes(whole[:start] + torn(whole[start:end]) + whole[end:])
            process = self.again()
            warning = process.wait_for("WARN.*unfinished write")
            self.assertIn(str(self.segment), warning, what)
            self.assertIn(f"offset {start}", warning, what)
            self.assertEqual(self.value(f"key/{WRITES - 2}"), b"value %d" % (WRITES - 2), what)
            self.put("after", b"the cut")
            process.kill()
            process = self.again()
            self.assertEqual(self.value("after"), b"the cut", what)
            self.assertNotIn("unfinished", process.output, what)
            process.kill()

    def test_truncatedSegment(self) -> None:
        """
        A log segment file that was cut short stops the start, with a message that names the file and warns against
        deleting the data directory.
        """
        start, _ = self.batches()[-1]
        os.truncate(self.segment, start + 10)
        self.refused(f"{self.segment}: the file was cut short", "Do not delete the data directory")

    def test_missingFiles(self) -> None:
        """A missing file of the log, of term and vote, or of the server's ID stops the start."""
        for path, words in (
            (self.segment, "is missing"),
            (self.data / "raft" / "vote", "raft/vote"),
            (self.data / "node-id", "Write its ID into it"),
        ):
            kept = path.read_bytes()
            path.unlink()
            self.refused(words)
            path.write_bytes(kept)

    def test_inUse(self) -> None:
        """
        A second agent on the same data directory is refused, with the process id of the first, which keeps running.
        """
        first = self.again()
        second = self.run_agent("-config-file", self.configuration())
        self.assertEqual(second.wait(), 1)
        self.assertIn(f"{self.data}: another txconsul uses it (process {first.popen.pid})", second.output)
        self.assertEqual(self.value("key/0"), b"value 0")

    def test_newerFormat(self) -> None:
        """Data of a newer format is refused and left alone."""
        (self.data / "format").write_text("3\n")
        before = self.segment.read_bytes()
        self.refused(str(self.data), "format 3", "newer txconsul")
        self.assertEqual(self.segment.read_bytes(), before)
        self.assertEqual((self.data / "format").read_text(), "3\n")

    def test_damagedFormat(self) -> None:
        """A format file that holds no number is refused by name."""
        (self.data / "format").write_text("one\n")
        self.refused(str(self.data / "format"), "not a format number")

    def test_consulsOwnData(self) -> None:
        """A data directory of Consul is not overwritten. The message explains how to move the data."""
        shutil.rmtree(self.data)
        (self.data / "raft").mkdir(parents=True)
        (self.data / "raft" / "raft.db").write_bytes(b"bolt")
        self.refused("raft.db", "Consul's own", "snapshot")

    def test_dataDirectoryThatIsAFile(self) -> None:
        """A data directory that is a file is refused by name."""
        shutil.rmtree(self.data)
        self.data.write_text("")
        self.refused(str(self.data))

    def test_modes(self) -> None:
        """Only the owner has access to the data directory, whatever the umask is."""
        for path in (self.data, self.data / "raft", self.data / "raft" / "snapshots"):
            self.assertEqual(path.stat().st_mode & 0o777, 0o700, path)
        for path in (self.segment, self.data / "raft" / "vote", self.data / "node-id", self.data / "lock"):
            self.assertEqual(path.stat().st_mode & 0o777, 0o600, path)


class FullDiskTests(ProcessTestCase):
    """On a full disk, writes are refused and reads succeed. With free space, writes succeed again."""

    #: Room for two segments (16 MiB each, reserved when they are made) and some more.
    SIZE = "40m"
    #: A file that fills the space of the second segment.
    BALLAST = 16 << 20

    def setUp(self) -> None:
        """Create a small file system, which ends with the agent's mount namespace."""
        super().setUp()
        if os.geteuid() != 0 or shutil.which("unshare") is None:
            raise SkipTest("needs root and unshare, for a small file system")
        tried = subprocess.run(
            ["unshare", "-m", "mount", "-t", "tmpfs", "-o", f"size={self.SIZE}", "none", str(self.directory)],
            capture_output=True,
        )
        if tried.returncode:
            raise SkipTest(f"cannot mount a file system here: {tried.stderr.decode().strip()}")
        self.disk = self.directory / "disk"
        self.disk.mkdir()
        self.data = self.disk / "data"

    def test_fullDisk(self) -> None:
        """On a full disk, writes are refused with status 500 and the reason. No acknowledged write is lost."""
        script = f'mount -t tmpfs -o size={self.SIZE} none "$0" && exec "$@"'
        process = self.run_program(
            *("unshare", "-m", "sh", "-c", script, str(self.disk)),
            *(*AGENT, "-config-file", self.configuration()),
        )
        self.wait_until_it_serves(process)
        # The disk as the agent sees it.
        inside = Path(f"/proc/{process.popen.pid}/root{self.disk}")
        ballast = inside / "ballast"
        with ballast.open("wb") as file:
            file.write(bytes(self.BALLAST))
        value = b"x" * 500_000
        acknowledged = 0
        while (answer := self.ask("PUT", f"/v1/kv/big/{acknowledged}", value)).status == 200:
            acknowledged += 1
            self.assertLess(acknowledged, 100, "the disk is never full")
        self.assertEqual(answer.status, 500)
        self.assertIn(b"no space left on device: the write was refused, reads go on", answer.body)
        self.assertGreater(acknowledged, 10)

        self.assertEqual(self.value("big/0"), value)
        consistent = self.ask("GET", "/v1/kv/big/?keys&consistent")
        self.assertEqual(len(consistent.json()), acknowledged)
        for _ in range(3):
            self.assertEqual(self.ask("PUT", "/v1/kv/again", value).status, 500)

        ballast.unlink()
        for number in range(3):
            self.put(f"after/{number}", value)
        self.assertEqual(len(self.ask("GET", "/v1/kv/big/?keys").json()), acknowledged)
        self.assertIsNone(self.value("again"))
        self.assertNotIn("Traceback", process.output)
        self.stopped(process)
