"""Agents as processes, with the files of the documentation's example of C{auto_config}."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from typing import Any
from unittest import SkipTest

from tests.real.process import COMMAND, ROOT, Process, ProcessTestCase, fetch

_PAGE = ROOT / "docs" / "tls.md"
_TOKEN = {"X-Consul-Token": "root"}


class ExampleTestCase(ProcessTestCase):
    """Servers with TLS, gossip encryption and ACLs, and the client C{web-1}, with the files of the example."""

    def setUp(self) -> None:
        super().setUp()
        if not _PAGE.is_file() or shutil.which("openssl") is None:
            raise SkipTest("this needs the documentation and openssl")
        section = _PAGE.read_text().partition("## Configure client agents with a JWT\n")[2].partition("\n## ")[0]
        commands, server, script, client = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)
        for words in (("ca", "create"), ("cert", "create", "-server")):
            made = self.run_program(*COMMAND, "tls", *words)
            self.assertEqual(made.wait(), 0, made.output)
        *_, public_key = [self._output_of(*shlex.split(line)[1:]) for line in commands.splitlines()]
        self._output_of(sys.executable, "-c", script)
        self.hosts = {name: self.own_address()[0] for name in ("s1", "s2", "s3", "web-1")}
        server = re.sub(r'"-----BEGIN.*KEY-----"', lambda _: json.dumps(public_key), server)
        client = client.replace("/etc/txconsul.d", str(self.directory)).replace("10.0.0.1", self.hosts["s1"])
        (self.directory / "server.hcl").write_text(server)
        (self.directory / "client.hcl").write_text(client)

    def _output_of(self, *command: str) -> str:
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=True).stdout

    def _run_with_example(self, program: tuple[str, ...], name: str, example: str, **keys: Any) -> Process:
        host, path = self.hosts[name], self.directory / f"{name}.json"
        ports = {"dns": -1, "grpc": -1, "grpc_tls": -1, "serf_wan": -1}
        usual = {"bind_addr": host, "client_addr": host, "data_dir": str(self.directory / name), "ports": ports}
        path.write_text(json.dumps(usual | keys))
        return self.run_program(*program, f"-config-file={self.directory / example}", f"-config-file={path}")

    def run_server(self, program: tuple[str, ...], name: str = "s1", **keys: Any) -> Process:
        """Start a server; by default a single one."""
        tls = {
            "ca_file": str(self.directory / "consul-agent-ca.pem"),
            "cert_file": str(self.directory / "dc1-server-consul-0.pem"),
            "key_file": str(self.directory / "dc1-server-consul-0-key.pem"),
            "verify_incoming": True,
            "verify_server_hostname": True,
        }
        usual = {
            "node_name": name,
            "server": True,
            "bootstrap": True,
            "encrypt": "/DrQ9zwjbTqkk3v3KsB2sUUqodWY+nMEkN/x7CALjcw=",
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}},
            "tls": {"internal_rpc": tls},
            "performance": {"raft_multiplier": 2},
        }
        return self._run_with_example(program, name, "server.hcl", **usual | keys)

    def run_client(self, program: tuple[str, ...], step: str) -> Process:
        """Start the client. @param step: for L{wait_for_registration}."""
        keys = {"node_meta": {"step": step}, "leave_on_terminate": False, "retry_interval": "1s"}
        return self._run_with_example(program, "web-1", "client.hcl", **keys)

    def call(self, name: str, path: str, method: str = "GET", body: object = None) -> Any:
        """
        The JSON of an agent's response to the management token.

        @raise ValueError: the response is an error.
        """
        text = None if body is None else json.dumps(body)
        answer = fetch(self.hosts[name], 8500, method, f"/v1/{path}", text, headers=_TOKEN)
        if answer.status != 200:
            raise ValueError(answer.body)
        return json.loads(answer.body or "null")

    def wait_for_registration(self, step: str) -> None:
        """Wait until this run of the client has written its node with its own token, and check that it has ACLs."""
        self.comes(
            lambda: [node["Node"] for node in self.call("web-1", f"catalog/nodes?node-meta=step:{step}")], ["web-1"]
        )
        self.assertEqual(fetch(self.hosts["web-1"], 8500, "GET", "/v1/agent/self").status, 403)

    def node_tokens(self) -> list[str]:
        """The descriptions of the tokens with a node identity."""
        return [token["Description"] for token in self.call("s1", "acl/tokens") if token.get("NodeIdentities")]
