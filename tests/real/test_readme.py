"""The examples below README's headings, and those of the manual that use default ports or twist."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.real.isolation import ISOLATED
from tests.real.namespaces.network import skip_reason
from tests.real.pages import blocks, match_output, steps
from tests.real.process import ROOT, TWIST, ProcessTestCase, environment, until
from tests.waiting import DEADLINE_SECONDS

_CALLER = """
import sys
from types import SimpleNamespace
from twisted.internet.endpoints import clientFromString
from twisted.internet.task import react
from twisted.web.client import Agent, readBody

async def main(reactor):
    endpoints = SimpleNamespace(endpointForURI=lambda uri: clientFromString(reactor, sys.argv[1]))
    response = await Agent.usingEndpointFactory(reactor, endpoints).request(b"GET", b"http://web/page")
    print((await readBody(response)).decode())

react(main)
"""
#: A test must not change its Python environment, so the package goes on the path. C{.ci/example} installs it.
_PIP = 'pip() { PYTHONPATH="$PYTHONPATH:$(realpath "$2")"; }'
_STATUS = "The command's exit status: "
_WALK_THROUGH = "docs/walk-through.md"
_GETTING_STARTED = "docs/getting-started.md"
#: A command that keeps a reader's terminal busy until Ctrl-C.
_FOREGROUND = re.compile(r"twist txconsul [^&]*")


def section(heading: str, page: str = "README.md") -> str:
    """Return the text below one of a page's headings."""
    return (ROOT / page).read_text("utf-8").partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


class MeshTests(ProcessTestCase):
    """The example runs as shown, but at the test's own addresses."""

    def test_mesh(self) -> None:
        """The client's endpoint gets a file from the server's endpoint."""
        text = section("Serve", "docs/mesh/python.md")
        (self.directory / "site").mkdir()
        (self.directory / "site" / "page").write_text("hello")
        self.started()
        env = {"CONSUL_HTTP_ADDR": f"unix://{self.socket_path}"}
        ((command,),) = blocks(text)
        arguments = command.removeprefix("$ twist ").replace(":8443", f":0:interface={self.bind_host}")
        self.run_program(*TWIST, *shlex.split(arguments), env=env)
        self.comes(lambda: len(self.ask("GET", "/v1/health/connect/web?passing").json()), 1)
        (endpoint,) = re.findall(r"`(mesh:\S+source=\w+)`", text)
        caller = self.run_program(sys.executable, "-c", _CALLER, endpoint, env=env)
        self.assertEqual((caller.wait(), caller.lines[-1]), (0, "hello"), caller.output)


class ShellTests(SynchronousTestCase):
    """The commands run word for word in one shell. It has a network namespace, so README's ports are free."""

    def setUp(self) -> None:
        """Start the shell beside a copy of the examples. All its programs end with it."""
        if reason := skip_reason("bash", "curl") or (None if find_spec("autobahn") else "autobahn is not installed"):
            raise SkipTest(reason)
        self.directory = Path(self.mktemp()).absolute()
        shutil.copytree(ROOT / "examples", self.directory / "examples", ignore=shutil.ignore_patterns("data"))
        temporary = self.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        shell = subprocess.Popen(
            [*ISOLATED, "timeout", "-sKILL", str(3 * DEADLINE_SECONDS), "bash"],
            cwd=self.directory,
            env=environment(PATH=f"{Path(sys.executable).parent}:{environment()['PATH']}", TMPDIR=temporary),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.shell = self.enterContext(shell)
        self.addCleanup(shell.kill)
        self.lines: list[str] = []
        self.check(_PIP)
        # In a terminal, curl shows no progress meter either.
        self.check('curl() { command curl --no-progress-meter "$@"; }')

    def succeeds(self, command: str, shown: list[str]) -> bool:
        """Run a command, and keep its output in C{lines}. Return whether it succeeds and writes what is shown."""
        print(f'{command}\nprintf "\\n{_STATUS}$?\\n"', file=self.shell.stdin, flush=True)
        self.lines = []
        for line in filter(None, map(str.rstrip, self.shell.stdout)):
            if line.startswith(_STATUS):
                return line == f"{_STATUS}0" and match_output(shown, self.lines) is not None
            self.lines.append(line)
        raise AssertionError(f"the shell has ended at {self.complaint(command)}")

    def complaint(self, command: str) -> str:
        """Return the last command with its output, and the ends of the agents' logs."""
        logs = [*self.directory.glob("*.log"), *self.directory.glob("examples/local/*.log")]
        return "\n".join([command, *self.lines, *(log.read_text()[-2000:] for log in logs)])

    def check(self, command: str, *shown: str) -> None:
        """Require that a command writes what is shown. After C{sleep}, it is repeated until it does."""
        if later := re.fullmatch(r"sleep \d+; (.*)", command):
            until(partial(self.succeeds, later[1], list(shown)), partial(self.complaint, command))
        elif not self.succeeds(command, list(shown)):
            self.fail(self.complaint(command))

    def follow(self, heading: str, page: str = "README.md") -> list[str]:
        """Run the commands below a heading, and return their output."""
        return [line for block in blocks(section(heading, page)) for line in self.run_block(block)]

    def run_block(self, block: list[str]) -> list[str]:
        """Run the commands of a block, and return their output."""
        output = []
        for command, shown in steps(block):
            command = command.removeprefix("$ ")
            if command.startswith("cat "):
                command, shown = "\n".join([f"cat >{command[4:]} <<'EOF'", *shown, "EOF"]), []
            self.check(f"{command} >>server.log 2>&1 &" if _FOREGROUND.fullmatch(command) else command, *shown)
            output += self.lines
        return output

    def start_first_server(self) -> None:
        """Start the server of README's first command, and store a key there."""
        self.check("twist txconsul --server --dc dc1 >first.log &")
        self.check("sleep 1; txconsul kv put greeting hello", "Success!...")

    def assertProtected(self, transport: str) -> None:
        """The server of dc1 has this transport on the WAN, a gossip key there, and mutual TLS for RPC."""
        self.check("txconsul info | grep -o 'wan = .*'", f"wan = {transport}")
        self.check('curl -sS --oauth2-bearer "$(cat $CONSUL_HTTP_TOKEN_FILE)" $CONSUL_HTTP_ADDR/v1/agent/self', "{...")
        agent = json.loads(self.lines[0])
        self.assertEqual(agent["Stats"]["serf_wan"]["encrypted"], "true")
        for setting in ("VerifyIncoming", "VerifyOutgoing", "VerifyServerHostname"):
            self.assertIs(agent["DebugConfig"]["TLS"]["InternalRPC"][setting], True, setting)

    def test_onlyThisMachine(self) -> None:
        """README's server refuses to join another machine. With C{--bind}, it serves its key at that address."""
        self.start_first_server()
        for flag in ("", "-wan"):
            self.check(f"! txconsul join {flag} 192.0.2.1", "Error...", "...with --bind ADDRESS)", "Failed...")
        self.check("kill $!; wait; twist txconsul --server --dc dc1 --bind 127.0.0.2 >second.log &")
        self.check("sleep 1; txconsul operator raft list-peers", "Node...", "...127.0.0.2:8300  leader...")
        self.check("txconsul kv get greeting", "hello")
        self.check("sleep 1; test -e txconsul-data/loopback-only")  # RPC has not left loopback

    def test_servesOthersOnly(self) -> None:
        """A first server that advertises the address of its DNS refuses even a local agent, and names C{--bind}."""
        self.check("ip address add 10.9.8.7/32 dev lo")
        self.check("""twist txconsul --server --hcl 'addresses { dns = "10.9.8.7" }' >first.log &""")
        self.check("sleep 1; txconsul kv put greeting hello", "Success!...")
        self.check("txconsul agent -node=b -bind=127.0.0.2 -client=127.0.0.2 -data-dir=b >second.log &")
        for address, target in (("127.0.0.2", "127.0.0.1"), ("127.0.0.1", "127.0.0.2")):
            self.check(f"sleep 1; txconsul join -http-addr={address}:8500 {target} 2>&1 | grep -q -e '--bind ADDRESS'")
        self.check("txconsul members -http-addr=127.0.0.2:8500", "Node...", "b ...")

    def test_datacenter(self) -> None:
        """The datacenter of Getting started survives its leader, and its last step leaves no process and no file."""
        self.check("mkdir scratch && cd scratch")
        # The shell reports the killed server at a time of its own choice, unless it has waited for it.
        self.check('kill() { { builtin kill "$@" && if [ "$1" = -KILL ]; then wait "$2"; true; fi; } 2>/dev/null; }')
        self.follow("Three servers and a client", _GETTING_STARTED)
        self.follow("Clean up", _GETTING_STARTED)
        self.check("jobs -r; ls", "examples")

    def test_demo(self) -> None:
        """README's demo forwards a write to dc2, and its restarted proxy works without servers."""
        (command,) = re.findall(r"`(txconsul demo.*?)`", section("Run two datacenters"))
        self.check(f"{command} >demo.log 2>&1 &")
        self.check("sleep 1; grep -q 'The demo is ready' demo.log")
        self.follow("Run two datacenters")
        self.follow("Keep a certificate without servers")

    def test_transports(self) -> None:
        """README's secured server starts with each of the two transports."""
        for block, transport in zip(blocks(section("Choose a transport")), ("tls", "websocket"), strict=True):
            self.run_block(block)
            self.check('sleep 1; variables=$(txconsul env -management -data-dir data/dc1) && eval "$variables"')
            self.check("sleep 1; txconsul kv put greeting hello", "Success!...")
            self.assertProtected(transport)
            self.check("kill $!; wait $!")

    def test_walkThrough(self) -> None:
        """
        The three sections of the walk-through run as shown while README's first server is running, and the shell
        reaches that server again afterwards.
        """
        self.start_first_server()
        self.follow("Join two datacenters over TLS", _WALK_THROUGH)
        self.assertProtected("tls")
        self.follow("Swap in a transport", _WALK_THROUGH)
        self.assertProtected("websocket")
        output = self.follow("Keep a certificate without servers", _WALK_THROUGH)
        with_servers, without_servers = (line for line in output if "SerialNumber" in line)
        self.assertEqual(without_servers, with_servers)
        self.check("txconsul kv get greeting", "hello")
        self.check("ls examples/local", "client.hcl", "dc1.hcl", "dc2.hcl")
