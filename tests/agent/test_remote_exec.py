"""Commands of C{consul exec} at an agent: reading them, writing their output, and errors."""

import json
import os
from collections.abc import Sequence
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.api.methods.serving import Served
from txconsul.agent.checks.programs import program_starter
from txconsul.agent.remote_exec import (
    BUFFER_BYTES_MAX,
    COMMANDS_MAX,
    FLUSH_SECONDS,
    PIECE_BYTES_MAX,
    Pieces,
    RemoteExec,
)
from txconsul.errors import LeadershipLost, PermissionDenied, RemoteError, RetryElsewhere
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.event import UserEvent
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.remote_exec import OUTAGE_SECONDS, OVERDUE_SECONDS
from txconsul.storage.disk_thread import Inline
from txconsul.system.process.child_processes import CannotStartProgram

SECOND = 1_000_000_000


class FakeProgram:
    """A program that the test controls."""

    def __init__(self, words: Sequence[str], pieces: Pieces) -> None:
        self.words = list(words)
        self.pieces = pieces
        self.ended: Deferred[int | None] = Deferred()
        self.held = False
        self.terminated = False

    def end(self) -> None:
        """Remember it."""
        self.terminated = True

    def hold(self, held: bool) -> None:
        """Remember it."""
        self.held = held


class CommandTests(SynchronousTestCase):
    """Commands with a door that commits immediately."""

    def setUp(self) -> None:
        self.served = Served()
        self.programs: list[FakeProgram] = []
        self.problem: CannotStartProgram | None = None
        self.commands = RemoteExec(self.served.door, "dc1", "n1", self.start, self.served.clock, Inline())
        self.commands.startService()
        self.served.call("Catalog.Register", RegisterRequest(datacenter="dc1", node="n1", address="10.0.0.1"))
        session = Session(node="n1", behavior="delete", node_checks=())
        made = self.served.call("Session.Apply", SessionRequest(op="create", session=session))
        self.session: str = self.successResultOf(made)

    def start(self, words: Sequence[str], pieces: Pieces) -> Any:
        """Start nothing."""
        if self.problem is not None:
            raise self.problem
        self.programs.append(FakeProgram(words, pieces))
        return self.programs[-1]

    def put(self, key: str, value: bytes) -> None:
        """Write a key."""
        entry = DirEntry(key=key.encode(), value=value)
        self.served.call("KVS.Apply", KVSRequest(op="set", dir_ent=entry))

    def value(self, name: str) -> bytes | None:
        """The value that the agent wrote, or None if the key does not exist."""
        found = self.served.call("KVS.Get", KeyRequest(key=f"p/{self.session}/n1/{name}".encode()))
        return None if found.value is None else found.value.value or b""

    def ask(self, spec: Any, prefix: str = "p") -> None:
        """Request a command by an event."""
        self.put(f"p/{self.session}/job", json.dumps(spec).encode())
        self.commands.run(UserEvent(payload=json.dumps({"Prefix": prefix, "Session": self.session}).encode()))

    def test_followed(self) -> None:
        """
        The agent writes a command's acknowledgement, its output in pieces, an empty piece while it is silent, and its
        exit code to keys under the session.
        """
        self.ask({"Args": ["a", "b c"], "Wait": 2 * SECOND})
        (program,) = self.programs
        self.assertEqual((program.words, self.value("ack"), self.value("exit")), (["a", "b c"], b"", None))
        program.pieces.add(b"x" * PIECE_BYTES_MAX + b"y")
        self.assertEqual(self.value("out/00000"), b"x" * PIECE_BYTES_MAX)
        self.served.clock.advance(FLUSH_SECONDS)
        self.assertEqual(self.value("out/00001"), b"y")
        self.served.clock.advance(2)
        self.assertEqual(self.value("out/00002"), b"")
        program.pieces.add(b"end")
        program.ended.callback(3)
        self.assertEqual((self.value("out/00003"), self.value("exit")), (b"end", b"3"))
        self.assertEqual(self.served.clock.getDelayedCalls(), [])

    def test_kinds(self) -> None:
        """
        A command line is run by C{$SHELL -c}. A script is written to an executable file that is deleted when it ends. A
        program without an exit code is reported as -1.
        """
        self.patch(os, "environ", {"SHELL": "/bin/other"})
        self.ask({"Command": "echo $HOME"})
        self.assertEqual(self.programs[-1].words, ["/bin/other", "-c", "echo $HOME"])
        self.ask({"Script": "IyEvYmluL3NoCg=="})
        shell, _, path = self.programs[-1].words
        self.assertEqual((shell, os.stat(path).st_mode & 0o777), ("/bin/other", 0o750))
        with open(path, "rb") as file:
            self.assertEqual(file.read(), b"#!/bin/sh\n")
        self.programs[-1].ended.callback(None)
        self.assertFalse(os.path.exists(path))
        self.assertEqual(self.value("exit"), b"-1")

    def test_otherLocale(self) -> None:
        """A program gets its words as UTF-8, also from an agent in a locale with Latin-1."""
        self.patch(os, "fsdecode", lambda data: data.decode("latin-1"))
        for spec in ({"Args": ["echo", "ü€"]}, {"Command": "ü€"}):
            self.ask(spec)
            self.assertEqual(self.programs[-1].words[-1].encode("latin-1"), "ü€".encode())

    def test_cannotStart(self) -> None:
        """A program that cannot be started has the exit code 255."""
        self.problem = CannotStartProgram("no such program")
        self.ask({"Command": "x"})
        self.assertEqual((self.value("ack"), self.value("exit")), (b"", b"255"))

    def test_notForThisAgent(self) -> None:
        """Events without a command behind them, and what is no JSON, start nothing."""
        for payload in (b"", b"{", b"[]", b"{}", b'{"Prefix": "q", "Session": "x"}', b'{"Prefix": 5}', b"\xff"):
            self.commands.run(UserEvent(payload=payload))
        self.ask([1])
        self.ask({"Wait": "x"})
        self.assertEqual(self.programs, [])

    def test_sessionEnds(self) -> None:
        """When the session ends, the program is terminated and its output discarded."""
        self.ask({"Command": "x"})
        self.served.call("Session.Apply", SessionRequest(op="destroy", session=Session(id=self.session)))
        (program,) = self.programs
        program.pieces.add(b"x" * 10 * BUFFER_BYTES_MAX)
        self.assertFalse(program.held)
        self.assertTrue(program.terminated)
        self.assertEqual(self.served.clock.getDelayedCalls(), [])
        program.ended.callback(0)
        self.assertIsNone(self.value("exit"))

    def fail_writes(self, error: Exception, seconds: float) -> FakeProgram:
        """Start a program, whose output cannot be stored for some time."""
        self.ask({"Command": "x", "Wait": 2 * SECOND})
        self.served.consensus.refused = error
        self.programs[-1].pieces.add(b"output")
        self.served.clock.pump([1] * int(seconds))
        self.served.consensus.refused = None
        return self.programs[-1]

    def test_election(self) -> None:
        """
        A program keeps running while writes fail for lack of a leader, and its output and exit code are stored
        afterwards.
        """
        for code, error in enumerate((LeadershipLost(), RemoteError("No cluster leader"), RetryElsewhere())):
            program = self.fail_writes(error, 20)
            program.ended.callback(code)
            self.served.clock.pump([1] * 3)
            self.assertFalse(program.terminated)
            self.assertEqual((self.value("out/00000"), self.value("exit")), (b"output", b"%d" % code))

    def test_outputIsGivenUp(self) -> None:
        """After a refusal or a long outage, the program continues, and is not paused for its output."""
        for error, seconds in ((PermissionDenied(), 1), (RemoteError("No cluster leader"), OUTAGE_SECONDS + 10)):
            program = self.fail_writes(error, seconds)
            program.pieces.add(b"x" * 2 * BUFFER_BYTES_MAX)
            self.assertEqual((program.terminated, program.held), (False, False))

    def test_sessionEndsDuringOutage(self) -> None:
        """
        A program is terminated if its session is gone after a short outage, but keeps running if the outage was longer
        than C{OVERDUE_SECONDS}.
        """
        for seconds, is_ended in ((2, True), (OVERDUE_SECONDS + 2, False)):
            program = self.fail_writes(LeadershipLost(), seconds)
            self.served.consensus.refused = RemoteError('rpc error making call: invalid session "s"')
            self.served.clock.advance(1)
            self.served.consensus.refused = None
            self.assertEqual(program.terminated, is_ended)

    def test_steadyOutput(self) -> None:
        """A little output without pauses is stored in time. Otherwise the agent would seem silent."""
        self.ask({"Command": "x", "Wait": 2 * SECOND})
        for _ in range(2):
            self.programs[0].pieces.add(b".")
            self.served.clock.advance(FLUSH_SECONDS / 2)
        self.assertEqual(self.value("out/00000"), b"..")

    def test_tooMany(self) -> None:
        """
        At most C{COMMANDS_MAX} programs run at once, and another can start when one has ended. Stopping the service
        leaves no timer.
        """
        for _ in range(COMMANDS_MAX + 1):
            self.ask({"Command": "x", "Wait": SECOND})
        self.assertEqual(len(self.programs), COMMANDS_MAX)
        self.programs[0].ended.callback(0)
        self.ask({"Command": "x", "Wait": SECOND})
        self.assertEqual(len(self.programs), COMMANDS_MAX + 1)
        self.commands.stopService()
        self.assertEqual(self.served.clock.getDelayedCalls(), [])
        for program in self.programs[1:]:
            program.ended.callback(0)


class PiecesTests(SynchronousTestCase):
    """Output as it is cut up."""

    def test_holding(self) -> None:
        """A program that writes faster than its output can be stored is paused until enough is stored."""
        pieces, held = Pieces(Clock()), []
        pieces.hold = held.append
        pieces.add(b"x" * BUFFER_BYTES_MAX)
        self.assertEqual(held, [])
        pieces.add(b"x")
        self.assertEqual(held, [True])
        self.successResultOf(Deferred.fromCoroutine(pieces.next(1)))
        self.assertEqual(held, [True, False])

    @given(st.lists(st.integers(0, 9000), max_size=8), st.booleans())
    def test_nothingIsLost(self, sizes: list[int], late: bool) -> None:
        """All output is written in order, in pieces of limited size, however it arrives."""
        clock = Clock()
        pieces, out = Pieces(clock), b""
        data = iter(bytes(range(256)) * 300)
        written = b""
        for size in sizes:
            chunk = bytes([next(data) for _ in range(size)])
            written += chunk
            pieces.add(chunk)
            if late:
                asked = Deferred.fromCoroutine(pieces.next(1))
                clock.advance(1)
                out += self.successResultOf(asked) or b""
        pieces.end(0)
        while (piece := self.successResultOf(Deferred.fromCoroutine(pieces.next(1)))) is not None:
            self.assertLessEqual(len(piece), PIECE_BYTES_MAX)
            out += piece
        self.assertEqual(out, written)


class ProgramTests(TestCase):
    """A real program."""

    async def test_held(self) -> None:
        """A program with much output is paused while the output is not read. All of it arrives in the end."""
        real: Any = reactor
        pieces = Pieces(real)
        program = program_starter(real)(["/bin/sh", "-c", "head -c 1000000 /dev/zero; echo err >&2; exit 5"], pieces)
        pieces.hold = program.hold
        program.ended.addCallback(pieces.end)
        while pieces.size <= BUFFER_BYTES_MAX:
            await deferLater(real, 0.01, lambda: None)
        size = pieces.size
        await deferLater(real, 0.05, lambda: None)
        self.assertEqual(pieces.size, size)
        self.assertLess(size, 1_000_000)
        total = b""
        while (piece := (await Deferred.fromCoroutine(pieces.next(5)))) is not None:
            total += piece
        code = await program.ended
        self.assertEqual((len(total), total[-4:], code), (1_000_004, b"err\n", 5))
