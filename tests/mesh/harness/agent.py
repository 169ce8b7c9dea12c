"""Agents as processes, with certificates of one authority. No process outlives the process of the tests."""

import atexit
import json
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from functools import cache
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from tests.cli.invoking import Outcome, invoke
from tests.mesh.harness.client import Address
from tests.real.process import COMMAND, Answer, Process, environment, fetch, own_address
from txconsul.cli import transport
from txconsul.cli.commands.tls.certificates import new_authority, read_authority, save

#: The management token of all clusters.
TOKEN = "7d1c5a0e-3b64-4f29-8e17-9a2b6c4d0f35"


@cache
def _directory() -> Path:
    """The directory for all files of this process, with the authority. Its path is short enough for Unix sockets."""
    directory = Path(tempfile.mkdtemp(prefix="txc-mesh-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    save(new_authority("", 2, (), ""), str(directory / "ca.pem"), str(directory / "ca-key.pem"))
    return directory


def new_directory() -> Path:
    """An empty directory, which is removed when this process ends."""
    return Path(tempfile.mkdtemp(dir=_directory()))


def certificate_files(*names: str, host: str = "127.0.0.1") -> dict[str, str]:
    """Make a certificate for these DNS names and an IP address: C{ca_file}, C{cert_file} and C{key_file}."""
    ca, directory = str(_directory() / "ca.pem"), new_directory()
    pair = read_authority(ca, str(_directory() / "ca-key.pem")).sign(names, [IPv4Address(host)], (), names[0], 1)
    files = {"ca_file": ca, "cert_file": str(directory / "cert.pem"), "key_file": str(directory / "key.pem")}
    save(pair, files["cert_file"], files["key_file"])
    return files


def start_process(arguments: Sequence[str], env: Mapping[str, str] = {}) -> Process:
    """Start a program that is killed when this process ends. Forked ones, which ours are, always are."""
    if tuple(arguments[: len(COMMAND)]) != COMMAND:
        arguments = ("setpriv", "--pdeathsig", "KILL", *arguments)
    return Process(arguments, cwd=str(new_directory()), env=environment(**env))


def merged(base: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """A JSON object with changes at any depth. None removes a key."""
    result = dict(base)
    for key, value in changes.items():
        if isinstance(value, Mapping) and isinstance(result.get(key), Mapping):
            result[key] = merged(result[key], value)
        elif value is None:
            result.pop(key, None)
        else:
            result[key] = value
    return result


class Agent:
    """
    An agent at its own address, with the usual ports. Access control denies by default; RPC and gRPC have TLS.

    @ivar configuration: from the next start on.
    @ivar grpc: the port for gRPC without TLS; C{grpc_tls}: with TLS, and a certificate of C{ca_file}.
    """

    def __init__(
        self, name: str, datacenter: str, changes: Mapping[str, Any], program: Sequence[str] = COMMAND
    ) -> None:
        """@param changes: of the configuration; see L{merged}."""
        self.name = name
        self.host = own_address()[0]
        self.http, self.grpc, self.grpc_tls = (Address(self.host, port) for port in (8500, 8502, 8503))
        self._program = program
        self._directory = new_directory()
        role = "server" if changes.get("server") else "client"
        files = certificate_files(f"{role}.{datacenter}.consul", f"{name}.{role}.{datacenter}.consul", host=self.host)
        self.ca_file = files["ca_file"]
        verified = {"verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True}
        # On a busy machine, nobody is taken for failed.
        patient = {"probe_interval": "30s", "probe_timeout": "20s"}
        base = {
            "node_name": name,
            "datacenter": datacenter,
            "data_dir": str(self._directory / "data"),
            "bind_addr": self.host,
            "client_addr": self.host,
            "ports": {"grpc": self.grpc.port, "grpc_tls": self.grpc_tls.port},
            "retry_interval": "1s",
            "gossip_lan": patient,
            "gossip_wan": patient,
            "connect": {"enabled": True},
            "acl": {"enabled": True, "default_policy": "deny"},
            "tls": {"defaults": files, "internal_rpc": verified},
        }
        self.configuration = merged(base, changes)
        self.start()

    def start(self, program: Sequence[str] = ()) -> None:
        """Start the process, or another program; again after C{process.kill()}. It does not respond at once."""
        path = self._directory / "agent.json"
        path.write_text(json.dumps(self.configuration))
        self.process = start_process((*(program or self._program), "agent", "-config-file", str(path)))
        self._first_line = 0

    @property
    def log(self) -> str:
        """What it has logged during this test."""
        return "\n".join(self.process.lines[self._first_line :])

    def clear_log(self) -> None:
        """Let L{log} start here."""
        self._first_line = len(self.process.lines)

    def request(self, method: str, path: str, body: object = None, token: str = TOKEN) -> Answer:
        """Send a request to the HTTP API. @param body: text, or a value for JSON."""
        text = body if body is None or isinstance(body, str | bytes) else json.dumps(body)
        return fetch(*self.http, method, path, text, headers={"X-Consul-Token": token})

    def call(self, method: str, path: str, body: object = None, token: str = TOKEN) -> Any:
        """Send a request that must succeed, and return the JSON of the response."""
        answer = self.request(method, path, body, token)
        assert answer.status == 200, f"{method} {path} at {self.name}: {answer.status} {answer.body.decode()}"
        return answer.json() if answer.body else None

    def environment(self, token: str = TOKEN) -> dict[str, str]:
        """The variables that lead a command to this agent."""
        return {
            "CONSUL_HTTP_ADDR": str(self.http),
            "CONSUL_HTTP_TOKEN": token,
            "CONSUL_GRPC_ADDR": f"https://{self.grpc_tls}",
            "CONSUL_GRPC_CACERT": self.ca_file,
        }

    def command(self, *words: str, stdin: str = "", token: str = TOKEN) -> Outcome:
        """Run C{txconsul WORDS} in this process."""
        return invoke(*words, agent=transport, stdin=stdin.encode(), environment=self.environment(token))
