"""The HTTP client, alone and against real sockets."""

import os
import socket
import ssl
import threading
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from http.server import ThreadingHTTPServer
from ipaddress import ip_address
from pathlib import Path
from tempfile import TemporaryDirectory

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from twisted.trial.unittest import SynchronousTestCase

from simulation.agents_tls import openssl_time
from tests.cli.echo_server import Handler, ServedTestCase
from tests.cli.invoking import FakeAgent, answer
from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.transport import connect
from txconsul.net.http_client.agent_settings import BadSettings, ClientSettings
from txconsul.records.codec.apipath import api_path


class RequestTests(SynchronousTestCase):
    """The requests of L{APIClient}."""

    def sent(self, settings: ClientSettings, target: str, **more: object) -> FakeAgent:
        """The request for C{/v1/x} of a client with these settings."""
        agent = FakeAgent({f"GET {target}": answer("{}")})
        agent.connect(settings).call("GET", "/v1/x", **more)  # type: ignore[arg-type]
        return agent

    def test_credentials(self) -> None:
        """Token and basic authentication are headers."""
        headers = self.sent(ClientSettings(token="t", auth=("me", "pw")), "/v1/x").requests[0].headers
        self.assertEqual(dict(headers), {"X-Consul-Token": "t", "Authorization": "Basic bWU6cHc="})

    def test_parameters(self) -> None:
        """A request's own parameters override those of the settings; all are sorted."""
        settings = ClientSettings(params=(("dc", "dc1"), ("ns", "a")), prefix="/behind")
        self.sent(settings, "/behind/v1/x?a=+%2F&dc=dc1&ns=b", params={"ns": "b", "a": " /"})

    def test_escapedPaths(self) -> None:
        """A path that is not escaped is a mistake of the command, and never sent."""
        client = FakeAgent().connect(ClientSettings())
        for path in ("/v1/kv/a b", "/v1/kv/a//b", "/v1/kv/../b", "/v1/kv/a/.", "v1/kv/a", "/v1/kv/a?b"):
            self.assertRaises(ValueError, client.call, "PUT", path)

    def test_status(self) -> None:
        """A status that is not allowed is an error with the answer's text, without space around it."""
        agent = FakeAgent({"GET /v1/x": answer(" no \n", 403)})
        error = self.assertRaises(StatusError, agent.connect(ClientSettings()).call, "GET", "/v1/x")
        self.assertEqual((str(error), error.status), ("Unexpected response code: 403 (no)", 403))

    def test_forwardedError(self) -> None:
        """The prefix that each forwarding agent adds to an error is shown once."""
        error = StatusError(500, "rpc error making call: rpc error making call: EOF")
        self.assertEqual(str(error), "Unexpected response code: 500 (rpc error making call: EOF)")

    def test_redirects(self) -> None:
        """
        The client follows a redirect to the same agent, with the token and the body. A redirect is an error if the body
        was a stream, if it leads to another host, or after ten redirects.
        """
        moved = answer("moved", 301, Location="/v1/y?a=b")
        agent = FakeAgent({"GET /v1/x": moved, "GET /v1/y?a=b": answer("{}"), "PUT /v1/y?a=b": answer("true")})
        client = agent.connect(ClientSettings(token="t"))
        self.assertEqual(client.call("GET", "/v1/x").read(), b"{}")
        self.assertEqual(agent.requests[-1].headers, {"X-Consul-Token": "t"})
        agent.answers["PUT /v1/x"] = lambda request: answer("moved", 301, Location="/v1/y?a=b")
        self.assertEqual(client.call("PUT", "/v1/x", body=b"value").read(), b"true")
        self.assertEqual(agent.bodies[-1], b"value")
        self.assertRaises(StatusError, client.call, "PUT", "/v1/x", body=iter([b"in pieces, which are gone"]))
        for place in ("//evil.example/v1/x", "http://evil.example/"):
            agent.answers["GET /v1/x"] = answer("moved", 307, Location=place)
            self.assertEqual(self.assertRaises(StatusError, client.call, "GET", "/v1/x").status, 307)
        agent.answers["GET /v1/x"] = lambda request: answer("", 302, Location="/v1/x")
        error = self.assertRaises(ApiError, client.call, "GET", "/v1/x")
        self.assertIn("stopped after 10 redirects", str(error))

    def test_index(self) -> None:
        """
        The index of a response is the number in C{X-Consul-Index}, or 0 if that header is missing or not a number.
        """
        self.assertEqual(answer(X_Consul_Index="17").index, 17)
        self.assertEqual((answer(X_Consul_Index="x").index, answer().index), (0, 0))


class UnixServer(ThreadingHTTPServer):
    """The same on a socket file."""

    address_family = socket.AF_UNIX

    def server_bind(self) -> None:
        self.socket.bind(str(self.server_address))
        self.server_name, self.server_port = "localhost", 0

    def get_request(self) -> tuple[socket.socket, str]:
        one, _ = self.socket.accept()
        return one, "unix:"


class SocketTests(ServedTestCase):
    """L{connect} over TCP and socket files."""

    def raw(self, reply: bytes | Callable[[socket.socket], None]) -> APIClient:
        """A client of a server that sends this to the first connection, and closes."""
        listener = socket.create_server(("127.0.0.1", 0))

        def talk() -> None:
            one, _ = listener.accept()
            with one:
                if callable(reply):
                    reply(one)
                else:
                    one.recv(65536)
                    one.sendall(reply)

        thread = threading.Thread(target=talk)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(listener.close)
        return connect(ClientSettings(address=f"127.0.0.1:{listener.getsockname()[1]}"))

    def test_tcp(self) -> None:
        """
        Over TCP, the client sends a body as bytes, as chunks, or as pieces with a given length. The response can be
        read whole or in parts.
        """
        server = self.serve(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        client = connect(ClientSettings(address=f"127.0.0.1:{server.server_port}"))
        found = client.call("GET", api_path("/v1", "é"), {"a": ""})
        self.assertEqual((found.read(), found.index, found.read()), (b"GET /v1/%C3%A9?a=", 5, b""))
        self.assertEqual(client.call("PUT", "/v1/x", body=b"whole").read(), b"PUT /v1/xwhole")
        pieces = client.call("PUT", "/v1/x", body=iter([b"two", b"-pieces"]))
        self.assertEqual(pieces.read(), b"PUT /v1/xtwo-pieces")
        sized = client.call("PUT", "/v1/x", body=iter([b"abc"]), headers={"Content-Length": "3"})
        self.assertEqual([sized.read(6), sized.read(6), sized.read(6)], [b"PUT /v", b"1/xabc", b""])

    def test_connectionIsKept(self) -> None:
        """Requests use the same connection, or a new one after the agent has closed it."""
        server = self.serve(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        client = connect(ClientSettings(address=f"127.0.0.1:{server.server_port}"))
        for _ in range(3):
            client.call("GET", "/v1/x").read()
        self.assertEqual(len(server.clients), 1)  # type: ignore[attr-defined]
        client.call("GET", "/v1/last").read()
        client.call("PUT", "/v1/x").read()
        self.assertEqual(len(server.clients), 2)  # type: ignore[attr-defined]

    def test_idleConnectionWasClosed(self) -> None:
        """An idle connection that the agent has closed is not used again."""
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        closed = threading.Event()

        def talk() -> None:
            for _ in range(2):
                one, _address = listener.accept()
                with one:
                    one.recv(65536)
                    one.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
                closed.set()

        thread = threading.Thread(target=talk)
        thread.start()
        self.addCleanup(thread.join)
        client = connect(ClientSettings(address=f"127.0.0.1:{listener.getsockname()[1]}"))
        self.assertEqual(client.call("PUT", "/v1/x").read(), b"ok")
        closed.wait(10)
        self.assertEqual(client.call("PUT", "/v1/x").read(), b"ok")

    def test_pieces(self) -> None:
        """
        A piece of a response can be read before the rest arrives, and C{interrupt} ends a thread that waits for more.
        """
        done = threading.Event()

        def talk(one: socket.socket) -> None:
            one.recv(65536)
            one.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nsome\r\n")
            done.wait(30)

        answer = self.raw(talk).call("GET", "/v1/x")
        self.addCleanup(done.set)
        pieces = answer.pieces()
        self.assertEqual(next(pieces), b"some")
        waiting = threading.Thread(target=lambda: self.assertRaises(ApiError, list, pieces))
        waiting.start()
        answer.interrupt()
        waiting.join(30)
        self.assertFalse(waiting.is_alive())

    def test_badToken(self) -> None:
        """A token that is no valid header is refused, and not shown."""
        server = self.serve(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        for token in ("secret\nX-Other: 1", "secret\u20ac"):
            found = self.failure(connect(ClientSettings(address=f"127.0.0.1:{server.server_port}", token=token)))
            self.assertIn("a header's value cannot be sent", found)
            self.assertNotIn("secret", found)

    def test_unix(self) -> None:
        """
        The client sends requests over a Unix socket. If the socket is missing, the error names it and the host
        localhost.
        """
        folder = TemporaryDirectory()  # not trial's own: a socket's path has at most 107 bytes
        self.addCleanup(folder.cleanup)
        name = os.path.join(folder.name, "http.sock")
        self.assertEqual(
            self.failure(connect(ClientSettings(address=name, unix=True))),
            f'Get "http://localhost/v1/x": dial unix {name}: connect: no such file or directory',
        )
        self.serve(UnixServer(name, Handler))  # type: ignore[arg-type]
        self.assertEqual(connect(ClientSettings(address=name, unix=True)).call("GET", "/v1/x").read(), b"GET /v1/x")

    def test_refusedConnection(self) -> None:
        """The address that was dialled is named with the cause."""
        closed = socket.socket()  # it keeps the port from others, but does not listen
        self.addCleanup(closed.close)
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        self.assertEqual(
            self.failure(connect(ClientSettings(address=f"127.0.0.1:{port}"))),
            f'Get "http://127.0.0.1:{port}/v1/x": dial tcp 127.0.0.1:{port}: connect: connection refused',
        )

    def test_badAddresses(self) -> None:
        """Invalid addresses are reported before a connection is tried."""
        for address, reason in (
            ("a:b:c", "address a:b:c: too many colons in address"),
            ("127.0.0.1:http!", "address http!: invalid port"),
            ("127.0.0.1:70000", "address 70000: invalid port"),
        ):
            self.assertIn(f"dial tcp: {reason}", self.failure(connect(ClientSettings(address=address))))

    def test_brokenAnswers(self) -> None:
        """No answer, no HTTP, and a truncated answer each have their error."""
        self.assertTrue(self.failure(self.raw(b"")).endswith('/v1/x": EOF'))
        self.assertIn('malformed HTTP response "SSH-2.0-x"', self.failure(self.raw(b"SSH-2.0-x\r\n")))
        cut = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc"
        self.assertEqual(self.failure(self.raw(cut)), "unexpected EOF")
        client = self.raw(cut)
        found = client.call("GET", "/v1/x")
        self.assertEqual(found.read(3), b"abc")
        self.assertRaises(ApiError, found.read, 3)

    def test_answerBeforeTheBodyIsRead(self) -> None:
        """If the agent refuses a large body early, the error has its answer, not the broken pipe."""

        def refuse(one: socket.socket) -> None:
            one.recv(100)
            one.sendall(b"HTTP/1.1 413 X\r\nContent-Length: 9\r\nConnection: close\r\n\r\ntoo large")
            one.shutdown(socket.SHUT_RDWR)

        client = self.raw(refuse)
        error = self.assertRaises(ApiError, client.call, "PUT", "/v1/x", body=(b"x" * 65536 for _ in range(400)))
        self.assertTrue(
            "Unexpected response code: 413 (too large)" in str(error) or "connection reset" in str(error), str(error)
        )


def make_authority() -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """A certificate authority for one test."""
    key = ec.generate_private_key(ec.SECP256R1())
    return certify("Test CA", key, None, []), key


def certify(
    name: str,
    key: ec.EllipticCurvePrivateKey,
    issuer: tuple[x509.Certificate, ec.EllipticCurvePrivateKey] | None,
    names: list[x509.GeneralName],
) -> x509.Certificate:
    """A certificate for two hours of today."""
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.fromtimestamp(openssl_time(), UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer[0].subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(x509.BasicConstraints(ca=issuer is None, path_length=None), critical=True)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(issuer[1] if issuer else key, hashes.SHA256())


class TLSTests(ServedTestCase):
    """HTTPS with a private authority."""

    def setUp(self) -> None:
        folder = Path(self.mktemp())
        folder.mkdir()
        authority = make_authority()
        self.ca = self.write(folder / "ca.pem", authority[0])
        self.pairs: dict[str, tuple[str, str]] = {}
        for name in ("server", "client"):
            key = ec.generate_private_key(ec.SECP256R1())
            alternatives = [x509.DNSName("server.dc1.consul"), x509.IPAddress(ip_address("127.0.0.1"))]
            made = certify(name, key, authority, alternatives)
            self.pairs[name] = self.write(folder / f"{name}.pem", made), self.write(folder / f"{name}-key.pem", key)

    def write(self, path: Path, one: x509.Certificate | ec.EllipticCurvePrivateKey) -> str:
        """A PEM file's name."""
        if isinstance(one, x509.Certificate):
            path.write_bytes(one.public_bytes(serialization.Encoding.PEM))
        else:
            form = serialization.PrivateFormat.PKCS8
            path.write_bytes(one.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption()))
        return str(path)

    def https(self, *, wants_client: bool = False) -> str:
        """The address of a server over TLS."""
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.handle_error = lambda *_: None  # type: ignore[method-assign]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*self.pairs["server"])
        if wants_client:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(self.ca)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        return f"127.0.0.1:{self.serve(server).server_port}"

    def settings(self, address: str, **more: object) -> ClientSettings:
        """Settings for HTTPS."""
        return ClientSettings(address=address, scheme="https", **more)  # type: ignore[arg-type]

    def test_trust(self) -> None:
        """An authority in a file or in a folder is trusted, for addresses and names of the certificate."""
        address = self.https()
        for more in (
            {"ca_file": self.ca},
            {"ca_path": self.only_ca()},
            {"ca_file": self.ca, "server_name": "server.dc1.consul"},
        ):
            self.assertEqual(connect(self.settings(address, **more)).call("GET", "/v1/x").read(), b"GET /v1/x")

    def only_ca(self) -> str:
        """A folder that holds the authority and nothing else."""
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "authority.pem").write_bytes(Path(self.ca).read_bytes())
        return str(folder)

    def test_finalDot(self) -> None:
        """The server's name may end with a dot."""
        settings = self.settings(self.https(), ca_file=self.ca, server_name="server.dc1.consul.")
        self.assertEqual(connect(settings).call("GET", "/v1/x").read(), b"GET /v1/x")

    def test_mistrust(self) -> None:
        """A server certificate from an unknown CA or for another name is refused, unless verification is turned off."""
        address = self.https()
        self.assertIn(
            "tls: failed to verify certificate: x509: certificate signed by unknown authority",
            self.failure(connect(self.settings(address))),
        )
        self.assertIn(
            "x509: certificate is not valid for elsewhere.example",
            self.failure(connect(self.settings(address, ca_file=self.ca, server_name="elsewhere.example"))),
        )
        self.assertEqual(connect(self.settings(address, verify=False)).call("GET", "/v1/x").read(), b"GET /v1/x")

    def test_clientCertificate(self) -> None:
        """A request to a server that requires a client certificate succeeds with one, and fails without one."""
        address = self.https(wants_client=True)
        certificate, key = self.pairs["client"]
        settings = self.settings(address, ca_file=self.ca, client_cert=certificate, client_key=key)
        self.assertEqual(connect(settings).call("GET", "/v1/x").read(), b"GET /v1/x")
        found = self.failure(connect(self.settings(address, ca_file=self.ca)))
        # the alert may arrive before or after the request fails
        self.assertTrue(
            any(word in found for word in ("remote error: tls: certificate required", "EOF", "reset", "pipe")), found
        )

    def test_plainServer(self) -> None:
        """An HTTPS request to a server without TLS fails with an error that says that the server responded in HTTP."""
        server = self.serve(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        found = self.failure(connect(self.settings(f"127.0.0.1:{server.server_port}", ca_file=self.ca)))
        self.assertTrue(found.endswith("http: server gave HTTP response to HTTPS client"), found)

    def test_badFiles(self) -> None:
        """Missing files, files without PEM, and a certificate without a key are refused before a connection."""
        certificate, key = self.pairs["client"]
        folder = os.path.dirname(key)
        for more, reason in (
            ({"ca_file": "absent"}, "Error loading CA File: open absent: no such file or directory"),
            ({"ca_file": key}, f"Error loading CA File: Couldn't parse PEM in: {key}"),
            ({"ca_path": folder}, "Error loading CA Path: Couldn't parse PEM in: "),
            ({"client_cert": certificate}, "both client cert and client key must be provided"),
            ({"client_cert": "absent", "client_key": key}, "open absent: no such file or directory"),
            ({"client_cert": key, "client_key": certificate}, "tls: "),
        ):
            error = self.assertRaises(BadSettings, connect, self.settings("127.0.0.1:1", **more))
            self.assertIn(reason, str(error))
