"""
HTTPS as an agent's users meet it.
"""

import contextlib
import shutil
import signal
import socket
import ssl
import subprocess
from random import Random
from unittest import SkipTest

from tests.net.tls.issued import CA, CLIENT, SERVER, STRANGER, certificate_pem, key_pem
from tests.real.process import DEADLINE_SECONDS, ProcessTestCase, environment, fetch, until
from txconsul.net.http2.frames import PREFACE

REQUEST = b"GET /v1/kv/a?raw HTTP/1.1\r\nHost: x\r\n\r\n"


class HTTPSTests(ProcessTestCase):
    """One agent with HTTPS and a Unix socket."""

    def setUp(self) -> None:
        """Write the certificates of the tests of TLS."""
        super().setUp()
        self.files = {}
        for name, (certificate, key) in {"server": SERVER, "client": CLIENT, "stranger": STRANGER, "ca": CA}.items():
            for kind, data in (("cert", certificate_pem(certificate)), ("key", key_pem(key))):
                path = self.directory / f"{name}-{kind}.pem"
                path.write_bytes(data)
                self.files[f"{name}_{kind}"] = str(path)
        self.host, self.port = self.own_address()

    def serve(self, limits: dict[str, object] | None = None, http: object = None, **tls: object) -> None:
        """Start the agent."""
        files = {"cert_file": self.files["server_cert"], "key_file": self.files["server_key"]}
        self.process = self.started(
            addresses={"http": f"unix://{self.socket_path}", "https": self.host},
            ports={"https": self.port},
            tls={"https": {**files, **tls}},
            limits=limits or {},
            http_config=http or {},
        )
        self.process.wait_for("Listening for HTTPS")
        self.put("a", "x" * 300_000)

    def context(self, who: str = "") -> ssl.SSLContext:
        """
        The TLS context of a client that trusts the tests' authority. @param who: the name of its certificate, if it has
        one.
        """
        context = ssl.create_default_context(cafile=self.files["ca_cert"])
        if who:
            context.load_cert_chain(self.files[f"{who}_cert"], self.files[f"{who}_key"])
        return context

    def plain(self) -> socket.socket:
        """A TCP connection to the HTTPS port."""
        link = socket.create_connection((self.host, self.port), DEADLINE_SECONDS)
        self.addCleanup(link.close)
        return link

    def secure(self, who: str = "") -> ssl.SSLSocket:
        """A TLS connection."""
        link = self.context(who).wrap_socket(self.plain(), server_hostname="localhost")
        self.addCleanup(link.close)
        return link

    def ask_securely(self, link: ssl.SSLSocket) -> bytes:
        """Send one request, and return the whole answer."""
        link.sendall(REQUEST)
        got = b""
        while not got.endswith(b"x" * 1000) or len(got) < 300_000:
            piece = link.recv(1 << 16)
            if not piece:
                break
            got += piece
        return got

    def test_plainRequest(self) -> None:
        """A request without TLS gets status 400 with the reason, and has no effect."""
        self.serve()
        response = fetch(self.host, self.port, "DELETE", "/v1/kv/a")
        self.assertEqual((response.status, b"https://" in response.body, self.value("a") is None), (400, True, False))

    def test_curl(self) -> None:
        """curl works with the authority's certificate, with TLS 1.2 and 1.3, but not with older versions."""
        if shutil.which("curl") is None:
            raise SkipTest("curl is not installed: script/debian-packages")
        self.serve()
        at = f"https://localhost:{self.port}/v1/kv/a?raw"
        command = ["curl", "-sS", "--cacert", self.files["ca_cert"], "--resolve", f"localhost:{self.port}:{self.host}"]
        for version in ([], ["--tlsv1.2", "--tls-max", "1.2"], ["--tlsv1.3"]):
            done = subprocess.run(
                [*command, *version, at], capture_output=True, env=environment(), timeout=DEADLINE_SECONDS
            )
            self.assertEqual((done.returncode, len(done.stdout)), (0, 300_000), done.stderr)
        done = subprocess.run(
            [*command, "--tls-max", "1.1", "--ciphers", "DEFAULT@SECLEVEL=0", at],
            capture_output=True,
            env=environment(),
            timeout=DEADLINE_SECONDS,
        )
        self.assertNotEqual(done.returncode, 0)
        self.stopped(self.process)

    def choose(self) -> ssl.SSLSocket:
        """A TLS connection of a client that offers both versions of HTTP."""
        context = self.context()
        context.set_alpn_protocols(["h2", "http/1.1"])
        link = context.wrap_socket(self.plain(), server_hostname="localhost")
        self.addCleanup(link.close)
        return link

    def test_http2(self) -> None:
        """
        HTTPS negotiates HTTP/2, except on a connection beyond the client's limit, which gets HTTP/1.1 and status 429.
        """
        self.serve({"http_max_conns_per_client": 1})
        first, second = self.choose(), self.choose()
        first.sendall(PREFACE)
        self.assertEqual((first.selected_alpn_protocol(), first.recv(4)[3]), ("h2", 4))  # a frame with settings
        self.assertEqual((second.selected_alpn_protocol(), second.recv(12)), ("http/1.1", b"HTTP/1.1 429"))

    def test_offerWithoutUse(self) -> None:
        """A client that has offered HTTP/2 may speak HTTP/1, as HAProxy's probes do."""
        self.serve()
        probe = self.choose()
        for part in (b"GE", b"T /v1/status/leader HTTP/1.0\r\n\r\n"):
            probe.sendall(part)
        self.assertEqual((probe.selected_alpn_protocol(), probe.recv(12)), ("h2", b"HTTP/1.1 200"))

    def test_withoutHTTP2(self) -> None:
        """With C{disable_http2}, a client that offers both versions of HTTP gets HTTP/1.1."""
        self.serve(http={"disable_http2": True})
        self.assertEqual(self.choose().selected_alpn_protocol(), "http/1.1")

    def test_clientCertificates(self) -> None:
        """With C{verify_incoming}, clients without a certificate of the authority are not served."""
        self.serve(verify_incoming=True, ca_file=self.files["ca_cert"])
        with self.secure("client") as link:
            self.assertTrue(self.ask_securely(link).startswith(b"HTTP/1.1 200 "))
        for who in ("", "stranger"):
            try:  # with TLS 1.3, the refusal comes after the handshake
                self.assertEqual(self.ask_securely(self.secure(who)), b"")
            except ssl.SSLError, ConnectionError:
                continue
        self.stopped(self.process)
        self.assertNotIn("Traceback", self.process.output)

    def test_hostile(self) -> None:
        """
        Plain requests, invalid data, and unfinished handshakes do not affect other clients. They are closed after
        C{limits.https_handshake_timeout}.
        """
        self.serve(limits={"https_handshake_timeout": "1s"})
        idle = [self.plain() for _ in range(50)]
        began = [self.plain() for _ in range(50)]
        for link in began:
            link.sendall(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03")
        noise = Random(1).randbytes(2000)
        for data in (REQUEST, noise, b"\x16\x03\x01\xff\xff" + bytes(70000), b"\x80\x2e\x01\x00\x02"):
            link = self.plain()
            try:
                link.sendall(data)
                with contextlib.suppress(OSError):  # the agent may have reset the connection already
                    link.shutdown(socket.SHUT_WR)
                while link.recv(1 << 16):
                    pass
            except ConnectionError:
                continue
        late = until(self.secure, lambda: self.process.output)  # on a busy machine, a good handshake may be too slow
        for link in (*idle, *began, late):
            try:
                while link.recv(1 << 16):
                    pass
            except ConnectionError:
                continue
        self.comes(lambda: self.ask_securely(self.secure())[:13], b"HTTP/1.1 200 ")
        self.stopped(self.process)
        self.assertNotIn("Traceback", self.process.output)

    def test_stops(self) -> None:
        """Idle connections, waiting queries and slow readers over TLS do not keep a stopping agent."""
        self.serve()
        index = self.ask("GET", "/v1/kv/?keys").headers["x-consul-index"]
        idle, waiting, slow = self.secure(), self.secure(), self.secure()
        self.ask_securely(idle)
        self.ask_securely(waiting)
        waiting.sendall(b"GET /v1/kv/b?index=%b&wait=5m HTTP/1.1\r\nHost: x\r\n\r\n" % index.encode())
        slow.sendall(REQUEST * 30)
        slow.recv(1)
        self.process.signal(signal.SIGTERM)
        self.assertEqual(self.process.wait(), 0, self.process.output)
        self.assertNotIn("Traceback", self.process.output)

    def test_unusableFiles(self) -> None:
        """A certificate that is absent, or that does not fit its key, ends the start with status 1 and is named."""
        for files in (
            {"cert_file": str(self.directory / "absent.pem"), "key_file": self.files["server_key"]},
            {"cert_file": self.files["server_cert"], "key_file": self.files["client_key"]},
        ):
            process = self.run_agent(
                "-config-file",
                self.configuration(
                    addresses={"http": f"unix://{self.socket_path}", "https": self.host},
                    ports={"https": self.port},
                    tls={"defaults": files},
                ),
            )
            self.assertEqual(process.wait(), 1, process.output)
            self.assertRegex(process.output, f"{files['cert_file']}|{files['key_file']}")
            self.assertNotIn("Traceback", process.output)
