"""
Network namespaces, and agents in them.

A namespace has no name: it lasts as long as its processes, and these are killed at the latest when this process ends.
None has a link to the machine's network, or a default route.
"""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path

from tests.real.encrypted import VERIFIED
from tests.real.process import COMMAND, Answer, Process, environment, fetch_from_socket
from tests.waiting import DEADLINE_SECONDS

_ENDS_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")


@cache
def skip_reason(*programs: str) -> str | None:
    """Why namespaces with these programs cannot be made here; None if they can."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    for program in ("ip", "unshare", "nsenter", "setpriv", *programs):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    commands = ["ip link add name one type veth peer name two", "ip link add name three type bridge"]
    commands += ["nft add table inet test"] if "nft" in programs else []
    probe = subprocess.run(["unshare", "--net", "sh", "-c", " && ".join(commands)], capture_output=True, text=True)
    return f"no network namespace can be set up: {probe.stderr.strip()}" if probe.returncode else None


@cache
def ipv6_skip_reason() -> str | None:
    """Why connections by IPv6 cannot be redirected here; None if they can."""
    if reason := skip_reason("iptables", "ip6tables", "nft"):
        return reason
    script = "ip6tables -t nat -A OUTPUT -p tcp -j REDIRECT --to-ports 1"
    probe = subprocess.run(["unshare", "--net", "sh", "-c", script], capture_output=True, text=True)
    return f"the kernel cannot redirect IPv6: {probe.stderr.strip()}" if probe.returncode else None


class Site(ExitStack):
    """A directory with a certificate authority, and processes. L{close} removes all."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="txc-")))

    def start(self, *arguments: str, network: str = "", env: Mapping[str, str] | None = None) -> Process:
        """
        Start a program in the directory.

        @param network: see L{Process}.
        @param env: its whole environment; by default, that of the tested txconsul.
        """
        process = Process(arguments, cwd=str(self.directory), env=env or environment(), network=network)
        self.callback(process.kill)
        return process

    def tls_files(self, role: str, datacenter: str) -> dict[str, str]:
        """The files for C{tls.defaults}, created when they are first needed. @param role: C{server} or C{client}."""
        stem = f"{datacenter}-{role}-consul-0"
        files = {"ca_file": "consul-agent-ca.pem", "cert_file": f"{stem}.pem", "key_file": f"{stem}-key.pem"}
        for key, words in (
            ("ca_file", ["ca", "create"]),
            ("cert_file", ["cert", "create", f"-{role}", "-dc", datacenter]),
        ):
            if not (self.directory / files[key]).exists():
                command = self.start(*COMMAND, "tls", *words)
                assert command.wait() == 0, command.output
        return files


class Namespace:
    """A new network namespace, with only a loopback interface."""

    def __init__(self, site: Site) -> None:
        self.site = site
        holder = site.start(*_ENDS_WITH_PARENT, "unshare", "--net", "sh", "-c", "echo created; exec sleep infinity")
        holder.wait_for("^created$")  # before that, the process is still in the machine's namespace
        self._pid = holder.popen.pid
        self.path = f"/proc/{self._pid}/ns/net"
        self._enter = ("nsenter", f"--net={self.path}")
        self.run("ip link set lo up")

    def run(self, script: str) -> str:
        """Run shell commands inside, and return their output."""
        ended = subprocess.run(
            [*self._enter, "sh", "-ec", script], capture_output=True, text=True, timeout=DEADLINE_SECONDS
        )
        assert ended.returncode == 0, f"{script}: {ended.stderr}"
        return ended.stdout

    def start(self, *arguments: str, env: Mapping[str, str] | None = None) -> Process:
        """Start a program inside. @param env: see L{Site.start}."""
        if arguments[: len(COMMAND)] == COMMAND:
            return self.site.start(*arguments, network=self.path, env=env)
        return self.site.start(*self._enter, *_ENDS_WITH_PARENT, *arguments, env=env)

    def add_neighbour(self, interface: str, address: str) -> Namespace:
        """
        Create another namespace with a link to this one.

        @param interface: the name of the link's end in this namespace.
        @param address: of the other end, in a network of 256 addresses.
        """
        other = Namespace(self.site)
        self.run(f"ip link add name {interface} up type veth peer name eth0 netns {other._pid}")
        other.run(f"ip address add {address}/24 dev eth0; ip link set eth0 up")
        return other


class Agent:
    """A started agent that verifies all certificates. Its HTTP API is on a Unix socket, which works from outside."""

    def __init__(
        self,
        namespace: Namespace,
        name: str,
        address: str,
        *,
        server: bool,
        datacenter: str = "dc1",
        program: Sequence[str] = COMMAND,
        env: Mapping[str, str] | None = None,
        **keys: object,
    ) -> None:
        """@param keys: more of its configuration."""
        site = namespace.site
        self.name = name
        self.namespace = namespace
        self.address = address
        self.socket = str(site.directory / f"{name}.sock")
        self._program, self._env = program, env
        self._configuration = {
            "node_name": name,
            "datacenter": datacenter,
            "server": server,
            "data_dir": name,
            "bind_addr": address,
            "addresses": {"http": f"unix://{self.socket}"},
            "ports": {"dns": -1, "grpc": -1, "grpc_tls": -1},
            "retry_interval": "1s",
            "retry_interval_wan": "1s",
            "connect": {"enabled": False},
            "tls": {"defaults": {**site.tls_files("server" if server else "client", datacenter), **VERIFIED}},
            **keys,
        }
        self.start()

    def start(self, **changes: object) -> None:
        """Start a new process. @param changes: of the configuration."""
        self._configuration |= changes
        (self.namespace.site.directory / f"{self.name}.json").write_text(json.dumps(self._configuration))
        self.process = self.namespace.start(*self._program, "agent", "-config-file", f"{self.name}.json", env=self._env)

    def request(self, method: str, path: str, body: str | None = None) -> Answer:
        """Send a request to C{/v1/PATH}."""
        return fetch_from_socket(self.socket, method, f"/v1/{path}", body)

    def members(self, query: str = "") -> dict[str, int]:
        """The status of each member: 1 for alive, 4 for failed."""
        return {member["Name"]: member["Status"] for member in self.request("GET", f"agent/members{query}").json()}
