"""
Client agents without files get their certificates from servers that verify everything: Consul's clients from our
servers, and ours from Consul's.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it, what needs that is skipped.
"""

import http.client
import json
import shutil
import ssl
import subprocess
from functools import partial
from typing import Any
from unittest import SkipTest

from tests.interop.consul.beside_consul import consul
from tests.real.process import AGENT, DEADLINE_SECONDS, ProcessTestCase

_PORTS = {"dns": -1, "grpc": -1, "grpc_tls": -1}


class Agents(ProcessTestCase):
    """Two agents, at addresses of their own, with the usual ports."""

    def setUp(self) -> None:
        super().setUp()
        self.addresses = {name: self.own_address()[0] for name in ("server", "client")}

    def run_one(self, name: str, program: tuple[str, ...], **more: Any) -> None:
        """Start an agent."""
        address = self.addresses[name]
        path = self.directory / f"{name}.json"
        keys = {
            "node_name": name,
            "bind_addr": address,
            "client_addr": address,
            "data_dir": str(self.directory / name),
            "retry_join": [self.addresses["server"]],
            "retry_interval": "1s",
            "ports": _PORTS,
            **more,
        }
        path.write_text(json.dumps(keys))
        self.run_program(*program, "-config-file", str(path))

    def asked(self, name: str, method: str, path: str, body: Any = None) -> Any:
        """Return an agent's answer, or None if it is not JSON."""
        data = self.fetched(name, method, path, body)
        return json.loads(data) if data else None

    def fetched(self, name: str, method: str, path: str, body: Any = None) -> bytes:
        """The same as bytes; none of an error."""
        connection = http.client.HTTPConnection(self.addresses[name], 8500, timeout=DEADLINE_SECONDS)
        self.addCleanup(connection.close)
        connection.request(method, f"/v1/{path}", body)
        answer = connection.getresponse()
        data = answer.read()
        return data if answer.status == 200 else b""

    def verify(self, certificate: str, roots: Any, purpose: str = "sslclient") -> None:
        """C{openssl verify} must be content with it."""
        if shutil.which("openssl") is None:
            raise SkipTest("openssl is not installed")
        leaf, authorities = self.directory / "leaf.pem", self.directory / "roots.pem"
        leaf.write_text(certificate)
        authorities.write_text("".join(one["RootCert"] for one in roots["Roots"]))
        command = ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", str(authorities), str(leaf)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual((done.returncode, done.stdout.strip()), (0, f"{leaf}: OK"), done.stderr)


class AutoEncryptTests(Agents):
    """A server that verifies everything, and a client without files."""

    def setUp(self) -> None:
        super().setUp()
        for words in (("ca", "create"), ("cert", "create", "-server")):
            made = self.run_program(*AGENT[:-1], "tls", *words)
            self.assertEqual(made.wait(), 0, made.output)

    def start(self, servers: tuple[str, ...], clients: tuple[str, ...]) -> None:
        """Start both, and wait until the client answers."""
        files = {
            "ca_file": str(self.directory / "consul-agent-ca.pem"),
            "cert_file": str(self.directory / "dc1-server-consul-0.pem"),
            "key_file": str(self.directory / "dc1-server-consul-0-key.pem"),
        }
        verified = {"verify_incoming": True, "verify_outgoing": True}
        internal = {"verify_server_hostname": True}
        self.run_one(
            "server",
            servers,
            server=True,
            bootstrap_expect=1,
            tls={"defaults": {**files, **verified}, "internal_rpc": internal, "https": {"verify_incoming": False}},
            auto_encrypt={"allow_tls": True},
        )
        self.run_one(
            "client",
            clients,
            server=False,
            tls={"defaults": {"ca_file": files["ca_file"], "verify_outgoing": True}, "internal_rpc": internal},
            auto_encrypt={"tls": True},
            ports={**_PORTS, "https": 8501},
            use_streaming_backend=False,  # this would need gRPC, which is disabled here
        )
        self.comes(lambda: self.asked("client", "PUT", "kv/a", b"1"), True)

    def check(self) -> None:
        """The client's HTTPS port shows the certificate that it was given, with its name in it."""
        roots = self.asked("client", "GET", "connect/ca/roots")
        leaf = ssl.get_server_certificate((self.addresses["client"], 8501))
        self.verify(leaf, roots)
        shown = subprocess.run(
            ["openssl", "x509", "-noout", "-ext", "subjectAltName"],
            input=leaf,
            capture_output=True,
            text=True,
            check=True,
        )
        self.assertIn(f"URI:spiffe://{roots['TrustDomain']}/agent/client/dc/dc1/id/client", shown.stdout)

    def test_ours(self) -> None:
        """Auto-encrypt works between our client agent and our server."""
        self.start(AGENT, AGENT)
        self.check()

    def test_theirClient(self) -> None:
        """Auto-encrypt works between Consul's client agent and our server."""
        self.start(AGENT, (consul(), "agent"))
        self.check()

    def test_theirServer(self) -> None:
        """Auto-encrypt works between our client agent and Consul's server."""
        self.start((consul(), "agent"), AGENT)
        self.check()


class TakingOverTests(Agents):
    """A cluster changes from one program to the other, by a snapshot, and keeps its authority."""

    def take_over(self, before: tuple[str, ...], after: tuple[str, ...]) -> Any:
        """
        Let the second server become what the first one is.

        @return: the roots.
        """
        for name, program in (("server", before), ("client", after)):
            self.run_one(name, program, server=True, bootstrap_expect=1, retry_join=[])
            self.comes(partial(self.is_there, name), True)
        roots = self.asked("server", "GET", "connect/ca/roots")
        self.fetched("client", "PUT", "snapshot", self.fetched("server", "GET", "snapshot"))
        self.comes(lambda: self.asked("client", "GET", "connect/ca/roots")["ActiveRootID"], roots["ActiveRootID"])
        return roots

    def is_there(self, name: str) -> bool:
        """Has it an authority?"""
        return bool(self.asked(name, "GET", "connect/ca/roots"))

    def test_theirs(self) -> None:
        """
        After our server takes over from Consul's, it cross-signs a new CA root with the key of the root that Consul
        created.
        """
        roots = self.take_over((consul(), "agent"), AGENT)
        config = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}}
        self.fetched("client", "PUT", "connect/ca/configuration", json.dumps(config))
        now = self.asked("client", "GET", "connect/ca/roots")["Roots"]
        (crossed,) = next(one["IntermediateCerts"] for one in now if one["Active"])
        self.verify(crossed, roots, "any")

    def test_ours(self) -> None:
        """
        After Consul's server takes over from ours, its service certificates verify against the roots that ours created.
        """
        roots = self.take_over(AGENT, (consul(), "agent"))
        self.comes(lambda: bool(self.asked("client", "GET", "agent/connect/ca/leaf/web")), True)
        self.verify(self.asked("client", "GET", "agent/connect/ca/leaf/web")["CertPEM"], roots)
