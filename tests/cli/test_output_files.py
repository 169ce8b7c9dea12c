"""Every command that makes a file, with a pipe, a device, an open descriptor or a link in that file's place."""

import gzip
import os
import re
import socket
import stat
from collections.abc import Callable
from contextlib import chdir, closing
from pathlib import Path
from typing import NamedTuple

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.cli.other_users import can_give_files_to
from tests.cli.snapshot_files import archive_of, state_of
from tests.sources import modules
from txconsul.agent.logs.file import LogFile
from txconsul.records.raft.log import Entry, EntryType
from txconsul.storage.directory import DataDirectory
from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog
from txconsul.system.process.own_process import PidFile

SNAPSHOT = archive_of(state_of())
RESPONSES = {
    "GET /v1/snapshot": SNAPSHOT,
    "POST /v1/acl/login": '{"SecretID": "secret"}',
    "PUT /v1/invitation": '{"Invitation": "line"}',
    "GET /v1/agent/self": '{"Config": {"Version": "1.21.4"}}',
    "GET /v1/status/leader": '""',
    "GET /v1/catalog/services": "{}",
}


def make_data_directory():
    with closing(DataDirectory("data")) as directory:
        directory.open()
    with closing(SegmentLog(str(directory.raft), Inline(), segment_bytes=1 << 16)) as log:
        log.append([Entry(index=1, term=1, type=EntryType.NOOP)])
        log.sync()


class Row(NamedTuple):
    """
    @ivar file: the name of the file that the command makes.
    @ivar data: what a pipe gets; None if the command refuses it.
    @ivar replaces_link: whether it replaces a link to a file.
    """

    line: str
    file: str
    data: bytes | None = None
    replaces_link: bool = True
    prepare: Callable[[], object] = lambda: None


#: By the module that writes the file.
ROWS = {
    "snapshot.save": Row("snapshot save out", "out", SNAPSHOT),
    "login": Row(
        "login -method=m -bearer-token-file=jwt -token-sink-file=out",
        "out",
        b"secret",
        prepare=lambda: Path("jwt").write_text("jwt"),
    ),
    "invite": Row("invite create -output=out", "out", b"line\n"),
    "debug": Row("debug -capture=agent -output=out", "out.tar.gz"),
    "watch": Row("watch -type=services -cursor-file=out", "out", replaces_link=False),
    "raft_replay": Row("operator raft recover -data-dir=data -save=out", "out", prepare=make_data_directory),
    "certificates": Row("tls ca create", "consul-agent-ca-key.pem", replaces_link=False),
    "completion_install": Row("-autocomplete-install", ".config/fish/completions/txconsul.fish", replaces_link=False),
}
#: The other modules of commands that open a file for writing, and why they replace nothing.
OTHERS = {
    "files": "it is the common way",
    "main": "it opens the null device",
    "pipe_bootstrap": "it writes into its own pipe",
    "migrate.copy": "it creates files exclusively, in an empty directory",
    "export_for_consul": "it creates files exclusively, in an empty directory",
    "apply.export": "it creates files exclusively, in an empty directory",
}
WRITES = re.compile(
    r'output_file\(|replacement\(|O_WRONLY|open\(.*"[wxa]\+?b?"|\.write_(text|bytes)\(|os\.re(place|name)\('
)


class PlaceCase(SynchronousTestCase):
    """Each function that puts something at a path returns a function that reads what has arrived there."""

    def enter_new_folder(self):
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        return chdir(folder)

    def pipe(self, path):
        os.mkfifo(path)
        reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        self.addCleanup(os.close, reader)
        return lambda: os.read(reader, 1 << 16)

    def device(self, path):
        """Make a null device of our own, so that a fault cannot harm that of the system."""
        try:
            os.mknod(path, stat.S_IFCHR | 0o600, os.stat(os.devnull).st_rdev)
            open(path, "wb").close()
        except PermissionError:
            raise SkipTest("devices cannot be made here") from None

    def descriptor_of_file(self, path):
        file = self.enterContext(open("redirected", "wb", buffering=0))
        file.write(b"before ")
        os.symlink(f"/dev/fd/{file.fileno()}", path)
        return lambda: Path("redirected").read_bytes().removeprefix(b"before ")

    def descriptor_of_socket(self, path):
        ours, theirs = map(self.enterContext, socket.socketpair())
        os.symlink(f"/dev/fd/{theirs.fileno()}", path)
        return lambda: theirs.close() or ours.recv(1 << 16)

    def link_to(self, put):
        def put_link(path):
            os.symlink(os.path.abspath("target"), path)
            return put("target")

        return put_link

    def run_line(self, line, **responses):
        bodies = RESPONSES | responses
        agent = FakeAgent({request: lambda _, body=body: answer(body) for request, body in bodies.items()})
        return invoke(*line.split(), agent=agent, environment={"HOME": os.getcwd()})


def identity(path):
    return [(status.st_ino, status.st_mode) for status in (os.lstat(path), os.stat(path))]


@slow
class TableTests(PlaceCase):
    def each_row(self):
        for row in ROWS.values():
            with self.enter_new_folder():
                row.prepare()
                Path(row.file).parent.mkdir(parents=True, exist_ok=True)
                yield row

    def assert_kept(self, put):
        """Assert that each command leaves the thing in its place, and that it either writes only its data or fails."""
        for row in self.each_row():
            read = put(row.file)
            before = identity(row.file), sorted(os.listdir())
            outcome = self.run_line(row.line)
            self.assertEqual((identity(row.file), sorted(os.listdir())), before, row.line)
            self.assertEqual((outcome.status, outcome.out), (int(row.data is None), b""), (row.line, outcome.err))
            if row.data is None:
                self.assertIn(row.file, outcome.err)
            if read:
                self.assertEqual(read(), row.data or b"", row.line)

    def test_complete(self):
        """The table has every module of the commands that writes a file."""
        sources = {name: path for name, path in modules().items() if name.startswith("txconsul.cli.")}
        writing = [name for name, path in sources.items() if WRITES.search(path.read_text("utf-8"))]
        self.assertEqual([name for name in writing if not any(f".{one}" in name for one in ROWS | OTHERS)], [])

    def test_freeName(self):
        """Each command makes its file if the name is free."""
        for row in self.each_row():
            outcome = self.run_line(row.line)
            self.assertEqual((outcome.status, os.path.isfile(row.file)), (0, True), (row.line, outcome.err))

    def test_pipe(self):
        """No command replaces a named pipe, or a link to one."""
        self.assert_kept(self.pipe)
        self.assert_kept(self.link_to(self.pipe))

    def test_device(self):
        """No command replaces a device, or a link to one."""
        self.assert_kept(self.device)
        self.assert_kept(self.link_to(self.device))

    def test_descriptor(self):
        """No command replaces a link to an open descriptor, such as C{/dev/stdout}, whatever that leads to."""
        self.assert_kept(self.descriptor_of_file)
        self.assert_kept(self.link_to(self.descriptor_of_file))
        self.assert_kept(self.descriptor_of_socket)

    def test_linkToFile(self):
        """A link to a regular file is replaced, and that file stays as it is."""
        for row in self.each_row():
            self.link_to(lambda path: Path(path).write_text("other"))(row.file)
            self.run_line(row.line)
            self.assertEqual(os.path.islink(row.file), not row.replaces_link, row.line)
            self.assertEqual(Path("target").read_text(), "other", row.line)


class SnapshotTests(PlaceCase):
    def setUp(self):
        self.enterContext(self.enter_new_folder())

    def test_damaged(self):
        """A pipe gets nothing of a snapshot that is damaged."""
        read = self.pipe("out")
        outcome = self.run_line("snapshot save out", **{"GET /v1/snapshot": gzip.compress(b"no archive")})
        self.assertEqual((outcome.status, read()), (1, b""))

    def test_appendedName(self):
        """C{-append-filename} makes no file beside a pipe."""
        read = self.pipe("out")
        outcome = self.run_line("snapshot save -append-filename=dc out")
        self.assertIn("-append-filename is ignored", outcome.err)
        self.assertEqual((os.listdir(), read()), (["out"], SNAPSHOT))

    def test_closedDescriptor(self):
        """A link to a descriptor that is not open stays, and the command fails."""
        os.symlink("/dev/fd/999999", "out")
        self.assertEqual((self.run_line("snapshot save out").status, os.path.islink("out")), (1, True))

    def test_pipeOfOtherUser(self):
        """A pipe that another user has put in the file's place does not get the snapshot's secrets."""
        read = self.pipe("out")
        if os.geteuid():
            self.patch(os, "geteuid", lambda: os.getuid() + 1)
        elif can_give_files_to(1234, 5678):
            os.chown("out", 1234, 5678)
        else:
            raise SkipTest("there is no other user")
        self.assertIn("belongs to another user", self.run_line("snapshot save out").err)
        self.assertEqual(read(), b"")

    def test_blockDevice(self):
        """A disk is not overwritten."""
        try:
            os.mknod("out", stat.S_IFBLK | 0o600, 0)  # no device has this number
        except PermissionError:
            raise SkipTest("devices cannot be made here") from None
        self.assertIn("it is a block device", self.run_line("snapshot save out").err)


class AgentTests(PlaceCase):
    """The files that settings of the agent name."""

    def assert_kept(self, use):
        for put in (self.pipe, self.link_to(self.pipe), self.descriptor_of_file):
            with self.enter_new_folder():
                put("out")
                before = identity("out")
                use("out")
                self.assertEqual(identity("out"), before)

    def test_pidFile(self):
        """A stopping agent does not remove a pipe or a link to a descriptor that is its PID file."""

        def use(path):
            PidFile(path).write()
            PidFile(path).remove()

        self.assert_kept(use)

    def test_logFile(self):
        """A pipe or a link to a descriptor is not rotated."""

        def use(path):
            with closing(LogFile(path, rotate_bytes=1)) as log:
                log.write("one\n")
                log.write("two\n")

        self.assert_kept(use)
