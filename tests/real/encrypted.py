"""Several agents as processes, with certificates of C{txconsul tls}; some may be other programs' agents."""

import json
from collections.abc import Sequence
from typing import Any

from tests.real.cluster import PATIENT
from tests.real.process import AGENT, PATIENT_GOSSIP, Process, ProcessTestCase, fetch

#: Everybody must have a certificate, and servers that of a server.
VERIFIED = {"verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True}


class RealAgent:
    """
    One agent on its own address, with the usual ports.

    @ivar keys: its configuration, from the next start or reload on.
    @ivar headers: the headers of its last answer, by lower-case names.
    """

    def __init__(self, case: EncryptedTestCase, program: Sequence[str], keys: dict[str, Any]) -> None:
        self.keys = keys
        self.host: str = keys["bind_addr"]
        self.headers: dict[str, str] = {}
        self._case = case
        self._program = program
        self._path = case.directory / f"{keys['node_name']}.json"

    def start(self) -> None:
        """Start it."""
        self._path.write_text(json.dumps(self.keys))
        self.process: Process = self._case.run_program(*self._program, "-config-file", str(self._path))

    def reload(self) -> None:
        """Reload the agent with its new configuration."""
        self._path.write_text(json.dumps(self.keys))
        self._case.assertEqual(self.ask("PUT", "agent/reload"), (200, ""))

    def ask(self, method: str, path: str, body: bytes | str | None = None) -> tuple[int, Any]:
        """Send a request. @return: the status, and the body as JSON, text or bytes."""
        status, self.headers, data = fetch(self.host, 8500, method, f"/v1/{path}", body)
        try:
            text = data.decode()
        except ValueError:
            return status, data
        try:
            return status, json.loads(text)
        except ValueError:
            return status, text


class EncryptedTestCase(ProcessTestCase):
    """A datacenter whose agents have certificates."""

    def setUp(self) -> None:
        """An authority, a server's certificate, and a client's."""
        super().setUp()
        self.agents: list[RealAgent] = []
        for words in (["ca", "create"], ["cert", "create", "-server"], ["cert", "create", "-client"]):
            made = self.run_program(*self.command("tls", *words))
            self.assertEqual(made.wait(), 0, made.output)

    def command(self, *words: str) -> tuple[str, ...]:
        """A command line of ours."""
        return (*AGENT[:-1], *words)

    def files(self, kind: str, datacenter: str = "dc1") -> dict[str, str]:
        """The files for an agent's C{tls.defaults}. @param kind: C{server} or C{client}."""
        names = {
            "ca_file": "consul-agent-ca.pem",
            "cert_file": f"{datacenter}-{kind}-consul-0.pem",
            "key_file": f"{datacenter}-{kind}-consul-0-key.pem",
        }
        return {key: str(self.directory / name) for key, name in names.items()}

    def agent(self, name: str, *, program: Sequence[str] = AGENT, servers: int = 0, **keys: Any) -> RealAgent:
        """
        An agent that joins those of before.

        @param program: the agent's command line without its configuration.
        @param servers: how many there will be, if this is one of them.
        """
        host = self.own_address()[0]
        it: dict[str, Any] = {
            "node_name": name,
            "data_dir": str(self.directory / name),
            "bind_addr": host,
            "client_addr": host,
            "retry_join": [one.host for one in self.agents],
            "retry_interval": "1s",
            "ports": {"dns": -1, "serf_wan": -1, "grpc": -1, "grpc_tls": -1},
            **(PATIENT if servers else PATIENT_GOSSIP),
            "connect": {"enabled": False},
            "tls": {"defaults": {**self.files("server" if servers else "client"), **VERIFIED}},
            **({"server": True, "bootstrap_expect": servers} if servers else {}),
            **keys,
        }
        made = RealAgent(self, program, it)
        self.agents.append(made)
        return made

    def started(self, *agents: RealAgent) -> None:
        """Start some agents, or all, and wait until each accepts writes."""
        for one in agents or self.agents:
            one.start()
        for one in agents or self.agents:
            self.comes(lambda one=one: one.ask("PUT", "kv/started", "x"), (200, True))
