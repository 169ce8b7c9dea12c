"""txconsul monitor and debug."""

import json
import os
import signal
import tarfile
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke
from txconsul.cli.api_client import APIRequest, APIResponse
from txconsul.cli.commands import debug
from txconsul.cli.interrupts import Interrupted
from txconsul.net.http_client.errors import TransportFailed

MONITOR = "GET /v1/agent/monitor?loglevel=INFO"
ENDED = b"\nRemote side ended the monitor! The agent has exited, or the token may no longer read its log.\n"


class Pieces:
    """A body in pieces, whose connection may break."""

    def __init__(self, *pieces: bytes | BaseException) -> None:
        self._pieces = list(pieces)

    def read1(self, size: int = -1, /) -> bytes:
        """The next piece."""
        one = self._pieces.pop(0) if self._pieces else b""
        if isinstance(one, BaseException):
            raise one
        return one

    read = read1

    def close(self) -> None:
        """There is nothing to close."""


class MonitorTests(SynchronousTestCase):
    """txconsul monitor."""

    def monitor(self, *pieces: bytes | BaseException) -> Outcome:
        """The output for a log."""
        return invoke("monitor", agent=FakeAgent({MONITOR: APIResponse(200, {}, Pieces(*pieces))}))

    def test_lines(self) -> None:
        """Whole lines are shown as they arrive. The end of the agent is a failure with a message."""
        outcome = self.monitor(b"one\ntw", b"o", b"\nthree")
        self.assertEqual((outcome.status, outcome.out, outcome.err), (1, b"one\ntwo\nthree" + b"\n" + ENDED, ""))

    def test_breaks(self) -> None:
        """
        If the connection breaks, C{monitor} prints the lines so far and the message that the remote side has ended, and
        fails.
        """
        outcome = self.monitor(b"one\n", TransportFailed("unexpected EOF"))
        self.assertEqual((outcome.status, outcome.out), (1, b"one\n" + ENDED))

    def test_interrupted(self) -> None:
        """A signal ends the command with status 0 and without a message."""
        outcome = self.monitor(b"one\n", Interrupted(signal.SIGINT))
        self.assertEqual((outcome.status, outcome.out, outcome.err), (0, b"one\n", ""))

    def test_flags(self) -> None:
        """C{monitor} sends C{-log-level} and C{-log-json} as parameters of its request."""
        agent = FakeAgent({"GET /v1/agent/monitor?logjson=true&loglevel=debug": answer("{}\n")})
        outcome = invoke("monitor", "-log-level=debug", "-log-json", agent=agent)
        self.assertTrue(outcome.out.startswith(b"{}\n"))

    def test_refused(self) -> None:
        """An error of the agent is shown."""
        for words, target, lead in (
            ([], "?loglevel=loud", "Error starting monitor"),
            (["-log-json"], "?logjson=true&loglevel=loud", "Error starting JSON monitor"),
        ):
            agent = FakeAgent({f"GET /v1/agent/monitor{target}": answer("Unknown log level: loud", 400)})
            outcome = invoke("monitor", "-log-level=loud", *words, agent=agent)
            expected = f"{lead}: Unexpected response code: 400 (Unknown log level: loud)\n"
            self.assertEqual((outcome.status, outcome.err), (1, expected))


class DebugTests(SynchronousTestCase):
    """txconsul debug, without waiting."""

    def setUp(self) -> None:
        """An agent that answers each request, and a fake clock."""
        self.waits: list[float] = []
        self.patch(debug, "sleep", self.waits.append)
        self.output = self.mktemp()
        peers = {"Servers": [self.peer("a", True, 9), self.peer("b", False, 8), self.peer("c", False, 5)]}
        self.agent = FakeAgent(
            {
                "GET /v1/agent/self": lambda _: answer('{"Config": {"Version": "1.21.4"}}'),
                "GET /v1/agent/host": answer('{"Host": 1}'),
                "GET /v1/agent/members?wan=1": answer('[{"Name": "a"}]'),
                "GET /v1/agent/monitor?loglevel=TRACE": answer("a line\n"),
                "GET /v1/agent/metrics/stream": answer('{"Gauges": []}\n'),
                "GET /v1/operator/raft/configuration": answer(json.dumps(peers)),
            }
        )

    def peer(self, name: str, leads: bool, index: int) -> dict[str, Any]:
        """A server of the Raft configuration."""
        return {"Node": name, "ID": name, "Address": "x", "Leader": leads, "Voter": True, "LastIndex": index}

    def debug(self, *words: str) -> Outcome:
        """Run the command."""
        return invoke("debug", f"-output={self.output}", *words, agent=self.agent)

    def read(self, name: str) -> str:
        """A file of the folder."""
        return Path(self.output, name).read_text()

    def test_outputWithSlash(self) -> None:
        """With a trailing slash in C{-output}, the archive is written beside the folder, not into it."""
        self.debug(f"-output={self.output}/", "-capture=host")
        self.assertTrue(os.path.isfile(f"{self.output}.tar.gz"))

    def test_everything(self) -> None:
        """
        With C{-archive=false}, C{debug} leaves a folder with the host, logs, metrics, Raft peers and an index. Profiles
        are skipped with a warning if the agent has debugging disabled.
        """
        outcome = self.debug("-archive=false", "-duration=12s", "-interval=5s")
        self.assertEqual(outcome.status, 0)
        self.assertEqual(
            outcome.err,
            "[WARN] Unable to capture pprof. Set enable_debug to true on target agent to enable profiling.\n",
        )
        self.assertEqual(self.waits, [5, 5, 4])
        lines = outcome.out.decode().splitlines()
        self.assertEqual(lines[0], "==> Starting debugger and capturing static information...")
        self.assertIn("           Capture: 'metrics, logs, host, agent, members'", lines)
        self.assertEqual(lines[-1], f"    Saved debug archive: {self.output}")
        self.assertEqual(json.loads(self.read("host.json")), {"Host": 1})
        self.assertEqual(self.read("consul.log"), "a line\n")
        self.assertEqual(self.read("metrics.json"), '{"Gauges": []}\n')
        expected = {
            "Version": 1,
            "AgentVersion": "1.21.4",
            "Interval": "5s",
            "Duration": "14s",
            "Targets": ["metrics", "logs", "host", "agent", "members"],
        }
        self.assertEqual(json.loads(self.read("index.json")), expected)
        rows = [line.split("  ") for line in self.read("listpeers.json").splitlines()]
        self.assertEqual([row[-1].strip() for row in rows], ["Trails Leader By", "-", "1 commit", "4 commits"])

    def test_garbage(self) -> None:
        """The option for a full collection says that it pauses the agent, and records the result."""
        self.agent.answers["GET /debug/pprof/garbage?debug=1"] = answer("by type")
        self.assertIn(b"pauses the agent", self.debug("-archive=false", "-capture=host", "-collect-garbage").out)
        self.assertEqual(self.read("garbage.txt"), "by type")

    def test_profiles(self) -> None:
        """There is one CPU profile for the whole duration, and two other profiles for each interval."""
        self.agent.answers |= {
            "GET /v1/agent/self": answer('{"Config": {"Version": "1"}, "DebugConfig": {"EnableDebug": true}}'),
            "GET /debug/pprof/profile?seconds=12": answer("cpu"),
            "GET /debug/pprof/heap": lambda _: answer("heap"),
            "GET /debug/pprof/goroutine": lambda _: answer("threads"),
        }
        outcome = self.debug("-archive=false", "-duration=12s", "-interval=5s", "-capture=pprof")
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        self.assertEqual(self.read("profile.prof"), "cpu")
        (folder, *_) = [one for one in Path(self.output).iterdir() if one.is_dir()]
        self.assertEqual(
            {one.name: one.read_text() for one in folder.iterdir()}, {"heap.prof": "heap", "goroutine.prof": "threads"}
        )

    def test_packed(self) -> None:
        """
        C{debug} packs the captured files into a C{.tar.gz} archive, and leaves neither the folder nor other files.
        """
        outcome = self.debug("-capture=host", "-capture=cluster")
        self.assertEqual((outcome.status, outcome.err, self.waits), (0, "", []))
        with tarfile.open(f"{self.output}.tar.gz") as archive:
            names = sorted(archive.getnames())
        base = os.path.basename(self.output)
        files = ("host.json", "index.json", "listpeers.json", "members.json")
        self.assertEqual(names, [base, *(f"{base}/{name}" for name in files)])
        left = [one.name for one in Path(self.output).parent.iterdir() if one.name.startswith(base)]
        self.assertEqual(left, [f"{base}.tar.gz"])

    def test_interrupted(self) -> None:
        """A signal ends the recording, and the archive has what was recorded."""

        def interrupt(seconds: float) -> None:
            raise Interrupted(signal.SIGINT)

        self.patch(debug, "sleep", interrupt)
        outcome = self.debug("-capture=logs")
        expected = "==> Error encountered during collection: stopping collection due to shutdown signal\n"
        self.assertEqual((outcome.status, outcome.err), (0, expected))
        self.assertTrue(os.path.exists(f"{self.output}.tar.gz"))

    def test_missing(self) -> None:
        """A capture whose request fails is reported and has no file, while C{debug} still succeeds."""
        for target in ("host", "monitor?loglevel=TRACE"):
            self.agent.answers[f"GET /v1/agent/{target}"] = answer("no", 403)
        self.agent.answers["GET /v1/operator/raft/configuration"] = answer("no", 501)
        outcome = self.debug("-capture=host", "-capture=logs", "-archive=false")
        self.assertEqual(outcome.status, 0)
        refused = "Unexpected response code: 403 (no)"
        self.assertEqual(
            outcome.err.splitlines(),
            [
                f"Static capture failed: host: {refused}",
                f"==> Error encountered during collection: {refused}",
                "Raft list peers capture failed: Failed to retrieve raft configuration: "
                "Unexpected response code: 501 (no)",
            ],
        )
        self.assertEqual(os.listdir(self.output), ["index.json"])

    def test_mistakes(self) -> None:
        """Wrong flags are reported before the recording begins."""
        os.mkdir(self.output)
        for words, text in (
            (["x"], "debug: Too many arguments provided, expected 0"),
            (["-duration=1s"], "Capture validation failed: duration must be longer than 10s"),
            (["-interval=1s"], "Capture validation failed: interval must be longer than 5s"),
            (
                ["-interval=20s", "-duration=10s"],
                "Capture validation failed: duration (10s) must be longer than interval (20s)",
            ),
            (["-capture=nothing"], "Capture validation failed: target not found: nothing"),
            (["-since=1h"], "Capture validation failed: -since needs hcdiag, which txconsul does not have"),
            (["-capture=host"], f"Capture validation failed: output directory already exists: {self.output}"),
        ):
            outcome = self.debug(*words)
            self.assertEqual((outcome.status, outcome.out, outcome.err), (1, b"", f"==> {text}\n"))
        outcome = self.debug("-duration=soon")
        self.assertTrue(
            outcome.err.endswith('\n==> Error parsing flags: invalid value "soon" for flag -duration: parse error\n')
        )

    def test_noAgent(self) -> None:
        """An agent that does not answer, or has no version, ends the command."""

        def refused(request: APIRequest) -> APIResponse:
            raise TransportFailed("connection refused")

        self.agent.answers["GET /v1/agent/self"] = refused
        outcome = self.debug()
        expected = (
            '==> Capture validation failed: error querying target agent: Get "http://127.0.0.1:8500/v1/agent/self": '
            "connection refused. verify connectivity and agent address\n"
        )
        self.assertEqual((outcome.status, outcome.err), (1, expected))
        self.agent.answers["GET /v1/agent/self"] = answer('{"Config": {}}')
        expected = "==> Capture validation failed: agent response did not contain version key\n"
        self.assertEqual(self.debug().err, expected)
