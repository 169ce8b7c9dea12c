"""txconsul watch."""

import json
import os
import signal
import subprocess
from pathlib import Path
from typing import Any
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.api_client import APIRequest, APIResponse
from txconsul.cli.child_process import exit_message, run_child, shell_words
from txconsul.cli.command_call import Failed
from txconsul.cli.commands.watch import CursorFile, follow
from txconsul.cli.interrupts import Interrupted, Interruptions, interruptible
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed
from txconsul.records.watches.change_detection import ChangeDetector, Cursor, WatchUpdate
from txconsul.records.watches.plan import parse
from txconsul.system.process.child_processes import CannotStartProgram, start_program

LEADER = {f"GET /v1/status/leader{dc}": answer('"127.0.0.1:8300"') for dc in ("", "?dc=dc2&stale=")}


class WatchTests(SynchronousTestCase):
    """The command."""

    def watch(self, *words: str, target: str, body: str, status: int = 200) -> str:
        """The output."""
        outcome = invoke("watch", *words, agent=FakeAgent({**LEADER, f"GET {target}": answer(body, status)}))
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        return outcome.out.decode()

    def test_key(self) -> None:
        """
        Without a program to run, C{watch} prints the key once as JSON indented by four spaces, or C{null} if it is
        absent.
        """
        shown = self.watch("-type=key", "-key=a", target="/v1/kv/a", body='[{"Key": "a", "Value": null, "Flags": 3}]')
        self.assertTrue(shown.startswith('{\n    "Key": "a",\n'), shown)
        self.assertEqual(json.loads(shown)["Flags"], 3)
        self.assertEqual(self.watch("-type=key", "-key=a", target="/v1/kv/a", body="", status=404), "null\n")

    def test_flags(self) -> None:
        """The flags of a service watch become query parameters of its request."""
        target = "/v1/health/service/web?dc=dc2&filter=x&passing=1&stale=&tag=a&tag=b"
        words = ["-type=service", "-service=web", "-tag=a", "-tag=b", "-passingonly=1", "-filter=x", "-stale"]
        self.assertEqual(self.watch(*words, "-datacenter=dc2", target=target, body="[]"), "[]\n")

    def test_token(self) -> None:
        """Each request has the token."""
        asked = FakeAgent({**LEADER, "GET /v1/catalog/nodes": answer("[]")})
        invoke("watch", "-type=nodes", "-token=secret", agent=asked)
        self.assertEqual([one.headers["X-Consul-Token"] for one in asked.requests], ["secret", "secret"])

    def test_mistakes(self) -> None:
        """Wrong flags end the command before the first request."""
        for words, text in (
            (["-type=key"], "Must specify a single key to watch\n"),
            (["-type=nothing"], "Unsupported watch type: nothing\n"),
            (["-type=connect_roots"], "Type connect_roots is not supported in the CLI tool\n"),
            (["-type=agent_service", "-service=a"], "Invalid parameters: [service]\n"),
            (["-type=nodes", "-http-addr=ftp://x"], "Unknown protocol scheme: ftp\n"),
            (
                ["-type=service", "-service=a", "-passingonly=maybe"],
                'Failed to parse passingonly flag: strconv.ParseBool: parsing "maybe": invalid syntax\n',
            ),
        ):
            outcome = invoke("watch", *words)
            self.assertEqual((outcome.status, outcome.out, outcome.err), (1, b"", text))

    def test_noType(self) -> None:
        """Without a type the help is shown."""
        outcome = invoke("watch")
        self.assertEqual(outcome.status, 1)
        self.assertTrue(outcome.err.startswith("Watch type must be specified\n\nUsage: txconsul watch"), outcome.err)

    def test_unreachable(self) -> None:
        """The command ends if the agent cannot be reached at the beginning."""
        refused = FakeAgent({"GET /v1/status/leader": TransportFailed("connection refused")})
        outcome = invoke("watch", "-type=nodes", agent=refused)
        expected = 'Error querying Consul agent: Get "http://127.0.0.1:8500/v1/status/leader": connection refused\n'
        self.assertEqual((outcome.status, outcome.err), (1, expected))

    def test_programs(self) -> None:
        """C{watch} exits with 1 and names the cause if its handler program fails, is killed or does not exist."""
        body = {"GET /v1/catalog/nodes": answer("[]")}
        for words, text in (
            (["exit 3"], "Error executing handler: exit status 3\n"),
            (["kill -9 $$"], "Error executing handler: signal: killed\n"),
            (
                ["-shell=false", "there-is-no-such-program"],
                'Error starting handler: exec: "there-is-no-such-program": executable file not found in $PATH\n',
            ),
            (
                ["-shell=false", "/no/such/program"],
                "Error starting handler: fork/exec /no/such/program: no such file or directory\n",
            ),
        ):
            outcome = invoke("watch", "-type=nodes", *words, agent=FakeAgent({**LEADER, **body}))
            self.assertEqual((outcome.status, outcome.err), (1, text))
            body = {"GET /v1/catalog/nodes": answer("[]")}

    def test_programReads(self) -> None:
        """A program gets one line of JSON and the index, with or without a shell."""
        name = self.mktemp()
        environment = {"PATH": "/usr/bin:/bin", "NAME": name}
        answers = {"GET /v1/catalog/services": answer('{"web": ["a b"]}', X_Consul_Index="7")}
        program = "cat > $NAME; echo $CONSUL_INDEX >> $NAME; exit 1"
        invoke("watch", "-type=services", program, agent=FakeAgent({**LEADER, **answers}), environment=environment)
        self.assertEqual(Path(name).read_text(), '{"web":["a b"]}\n7\n')

    def test_cursor(self) -> None:
        """
        With C{-cursor-file}, a second C{watch} skips the data that the first has printed, and prints the next change.
        """
        name = self.mktemp()
        words = ["watch", "-type=services", f"-cursor-file={name}"]
        outcome = invoke(
            *words, agent=FakeAgent({**LEADER, "GET /v1/catalog/services": answer("{}", X_Consul_Index="7")})
        )
        self.assertEqual(outcome.out, b"{}\n")
        later = FakeAgent(
            {
                **LEADER,
                "GET /v1/catalog/services": answer("{}", X_Consul_Index="8"),
                "GET /v1/catalog/services?index=8": answer('{"web": []}', X_Consul_Index="9"),
            }
        )
        self.assertEqual(json.loads(invoke(*words, agent=later).out), {"web": []})

    def test_cursorOfFailure(self) -> None:
        """If the handler program fails, the next C{watch} with the same cursor file gets the same data again."""
        name = self.mktemp()
        words = ["watch", "-type=services", f"-cursor-file={name}"]
        answers = {"GET /v1/catalog/services": answer("{}")}
        self.assertEqual(invoke(*words, "exit 1", agent=FakeAgent({**LEADER, **answers})).status, 1)
        answers = {"GET /v1/catalog/services": answer("{}")}
        self.assertEqual(invoke(*words, agent=FakeAgent({**LEADER, **answers})).out, b"{}\n")


class FollowTests(SynchronousTestCase):
    """L{follow}, with a fake clock."""

    def test_retries(self) -> None:
        """After errors, requests are repeated with longer and longer pauses. Unchanged data is not handled again."""
        index7, index9 = answer("{}", X_Consul_Index="7"), answer('{"a": []}', X_Consul_Index="9")
        script: list[APIResponse | Exception] = [
            index7,
            TransportFailed("EOF"),
            answer("no leader", 500),
            answer("{", X_Consul_Index="7"),
            answer("{}", X_Consul_Index="7"),
            index9,
        ]
        asked: list[str] = []

        def next_one(request: APIRequest) -> APIResponse:
            asked.append(request.target)
            found = script.pop(0)
            if isinstance(found, Exception):
                raise found
            return found

        everything = {f"GET /v1/catalog/services{query}": next_one for query in ("", "?index=7")}
        plan = parse({"type": "services"})
        waits: list[float] = []
        errors: list[str] = []
        changes: list[WatchUpdate] = []

        def handle(change: WatchUpdate) -> bool:
            changes.append(change)
            return len(changes) < 2

        follow(
            FakeAgent({**everything}).connect(ClientSettings()),
            plan,
            ChangeDetector(plan),
            handle,
            lambda error, seconds: errors.append(str(error)),
            waits.append,
        )
        self.assertEqual([one.data for one in changes], [{}, {"a": []}])
        self.assertEqual(waits, [5, 10, 20])
        plain, waiting = "/v1/catalog/services", "/v1/catalog/services?index=7"
        self.assertEqual(asked, [plain, waiting, plain, plain, plain, waiting])
        self.assertEqual(errors[1], "Unexpected response code: 500 (no leader)")


class CursorFileTests(SynchronousTestCase):
    """L{CursorFile}."""

    def test_keeps(self) -> None:
        """A saved cursor can be loaded. No other files are left in the folder."""
        folder = Path(self.mktemp())
        folder.mkdir()
        file = CursorFile(str(folder / "c"))
        self.assertEqual(file.load(), Cursor())
        file.save(Cursor("d", "e"))
        self.assertEqual(file.load(), Cursor("d", "e"))
        self.assertEqual([one.name for one in folder.iterdir()], ["c"])

    def test_none(self) -> None:
        """A cursor file with an empty name saves nothing, and loads an empty cursor."""
        CursorFile("").save(Cursor("d"))
        self.assertEqual(CursorFile("").load(), Cursor())

    def test_foreign(self) -> None:
        """A file without a cursor is refused, and not changed."""
        name = self.mktemp()
        for content in ("", "hosts: all\n", "[]", "{}"):
            Path(name).write_text(content)
            error = self.assertRaises(Failed, CursorFile(name).load)
            self.assertEqual(str(error), f"Error reading cursor file: {name} holds no cursor")
            self.assertEqual(Path(name).read_text(), content)

    def test_unwritable(self) -> None:
        """A missing folder is an error."""
        error = self.assertRaises(Failed, CursorFile("/no/such/folder/c").save, Cursor("d"))
        self.assertEqual(str(error), "Error writing cursor file: open /no/such/folder/c: no such file or directory")


#: Where the programs are.
PATH = {"PATH": "/usr/bin:/bin"}


class ChildTests(SynchronousTestCase):
    """Programs that commands run."""

    def test_shell(self) -> None:
        """A command runs in the shell that C{SHELL} names, or in C{/bin/sh} if that variable is not set."""
        self.assertEqual(shell_words(["a", "b c"], {}), ["/bin/sh", "-c", "a b c"])
        self.assertEqual(shell_words(["a"], {"SHELL": "/bin/bash"}), ["/bin/bash", "-c", "a"])

    def test_unread(self) -> None:
        """A program need not read its standard input."""
        self.assertEqual(run_child(["true"], PATH, b"x" * 1_000_000, Interruptions()), 0)

    def test_nul(self) -> None:
        """An argument with a NUL byte is an error."""
        self.assertRaises(CannotStartProgram, run_child, ["echo", "a\0"], {}, b"", Interruptions())

    def test_handlersRestored(self) -> None:
        """The handlers of the terminal's signals are restored, also if the program cannot start."""
        numbers = (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
        before = list(map(signal.getsignal, numbers))
        run_child(["true"], PATH, b"", Interruptions())
        self.assertRaises(CannotStartProgram, run_child, ["/no/such/program"], PATH, b"", Interruptions())
        self.assertEqual(list(map(signal.getsignal, numbers)), before)

    def test_descriptors(self) -> None:
        """
        C{run_child} passes an open file to its program only if the descriptor is inheritable. By default,
        C{start_program} does not pass on even an inheritable one.
        """
        with open(os.devnull) as file:
            is_open = ["test", "-e", f"/dev/fd/{file.fileno()}"]
            self.assertEqual(run_child(is_open, PATH, b"", Interruptions()), 1)
            os.set_inheritable(file.fileno(), True)
            self.assertEqual(run_child(is_open, PATH, b"", Interruptions()), 0)
            self.assertEqual(start_program(is_open, PATH).wait(), 1)

    def test_signalWhileStarting(self) -> None:
        """A signal during the start of the program is passed on to it."""
        started = []

        def start(*arguments: Any, **more: Any) -> subprocess.Popen[bytes]:
            process = start_program(*arguments, **more)
            started.append(process)
            os.kill(os.getpid(), signal.SIGTERM)
            return process

        with patch("txconsul.cli.posix_child.start_program", start), interruptible() as interruptions:
            self.assertRaises(Interrupted, run_child, ["sleep", "600"], PATH, b"", interruptions)
        self.assertEqual(started[0].wait(), -signal.SIGTERM)

    def test_ends(self) -> None:
        """C{exit_message} gives no text for the status 0, and Go's wording for another status or a signal."""
        self.assertEqual(
            [exit_message(0), exit_message(3), exit_message(-15)], ["", "exit status 3", "signal: terminated"]
        )
