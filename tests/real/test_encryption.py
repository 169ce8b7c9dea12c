"""A datacenter whose agents use TLS."""

import re
import socket
import ssl
from random import Random

from tests.real.encrypted import VERIFIED, EncryptedTestCase, RealAgent
from tests.real.process import DEADLINE_SECONDS

#: A call of Status.Leader, as the first data of a connection.
CALL = b"\x00\x82\xadServiceMethod\xadStatus.Leader\xa3Seq\x01\x80"


class EncryptionTests(EncryptedTestCase):
    """Servers and a client, everything verified or on the way to it."""

    def test_verified(self) -> None:
        """A write of a client agent is on every server. Connections without TLS are refused."""
        servers = [self.agent(f"server{number}", servers=3) for number in range(3)]
        client = self.agent("client")
        self.started()
        self.comes(lambda: client.ask("PUT", "kv/a", "secret"), (200, True))
        for one in servers:
            self.comes(lambda one=one: one.ask("GET", "kv/a?raw&stale"), (200, "secret"))
            with socket.create_connection((one.host, 8300), DEADLINE_SECONDS) as link:
                link.sendall(CALL)
                self.assertEqual(link.recv(100), b"")
            one.process.wait_for("does not speak TLS, which is required: closed")

    def test_refused(self) -> None:
        """
        A server refuses a Raft connection with a client's certificate, invalid TLS data, and an agent with a
        certificate of another authority, while it serves a valid client. Fifty failed handshakes from one address are
        logged once.
        """
        server, client = self.agent("server", servers=1), self.agent("client")
        self.started()
        self.join_raft(server.host)
        server.process.wait_for("is no server of this datacenter, its certificate is not valid for server.dc1.consul")
        for _ in range(50):
            with socket.create_connection((server.host, 8300), DEADLINE_SECONDS) as link:
                link.sendall(b"\x03" + Random(1).randbytes(1000))
        server.process.wait_for(r"127\.0\.0\.1:.* does not get through the TLS handshake: tls: ")
        for words in (["ca", "create"], ["cert", "create", "-client"]):
            self.run_program(*self.command("tls", *words, "-domain=other")).wait()
        stranger = self.agent("stranger")
        stranger.keys["tls"]["defaults"].update(
            cert_file=str(self.directory / "dc1-client-other-0.pem"),
            key_file=str(self.directory / "dc1-client-other-0-key.pem"),
        )
        stranger.start()
        server.process.wait_for("does not get through the TLS handshake: .*signed by unknown authority")
        stranger.process.wait_for("8300 refuses this agent: remote error: tls: ")
        self.assertEqual(stranger.ask("GET", "kv/a")[0], 500)
        self.assertEqual(client.ask("PUT", "kv/a", "x"), (200, True))
        said = re.findall(r"127\.0\.0\.1:\d+ does not get through the TLS handshake", server.process.output)
        self.assertEqual(len(said), 1)
        for one in self.agents:
            self.assertNotIn("Traceback", one.process.output)

    def join_raft(self, host: str) -> None:
        """Try it with a client's certificate."""
        files = self.files("client")
        context = ssl.create_default_context(cafile=files["ca_file"])
        context.load_cert_chain(files["cert_file"], files["key_file"])
        with socket.create_connection((host, 8300), DEADLINE_SECONDS) as link:
            link.sendall(b"\x03")
            with context.wrap_socket(link, server_hostname="server.dc1.consul") as secure:
                secure.sendall(b"\x01")
                self.assertEqual(secure.recv(100), b"")

    def test_turnedOn(self) -> None:
        """
        A running datacenter without TLS can be switched to required TLS by a series of reloads, and every agent accepts
        writes along the way.
        """
        servers = [self.agent(f"server{number}", servers=3, tls={}) for number in range(3)]
        client = self.agent("client", tls={})
        self.started()
        for one in servers:  # they understand TLS
            one.keys["tls"] = {"defaults": self.files("server")}
            one.reload()
        self.comes(lambda: self.with_tls(client), ["server0", "server1", "server2"])
        client.keys["tls"] = {"defaults": {**self.files("client"), **VERIFIED}}
        client.reload()
        self.writable()
        for key in ("verify_outgoing", "verify_incoming"):  # first use TLS, then require it
            for one in servers:
                one.keys["tls"]["defaults"][key] = one.keys["tls"]["defaults"]["verify_server_hostname"] = True
                one.reload()
                self.writable()

    def with_tls(self, asked: RealAgent) -> list[str]:
        """The servers that an agent knows to use TLS."""
        members = asked.ask("GET", "agent/members")[1]
        return sorted(one["Name"] for one in members if one["Tags"].get("use_tls"))

    def writable(self) -> None:
        """Check that every agent accepts writes."""
        for one in self.agents:
            self.comes(lambda one=one: one.ask("PUT", "kv/b", "x"), (200, True))
