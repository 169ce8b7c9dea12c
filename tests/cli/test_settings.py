"""The settings of a client: flags, then the environment, then defaults."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from txconsul.cli.http_flags import HTTP_FLAGS
from txconsul.client import BlockingClient
from txconsul.language.go.flags import parse
from txconsul.net.http_client.agent_settings import BadSettings, ClientSettings, read_settings


class SettingsTests(SynchronousTestCase):
    """L{read_settings}."""

    def read(self, *words: str, **environment: str) -> ClientSettings:
        """The settings from flags and variables. Warnings are recorded."""
        self.warnings: list[str] = []
        return read_settings(parse(HTTP_FLAGS, list(words)), environment, self.warnings.append)

    def file(self, text: str) -> str:
        """The name of a new file."""
        name: str = self.mktemp()
        with open(name, "w") as file:
            file.write(text)
        return name

    def test_defaults(self) -> None:
        """The defaults are HTTP, port 8500 of this machine, no token."""
        self.assertEqual(self.read(), ClientSettings())
        self.assertEqual(self.read("-http-addr="), ClientSettings())

    def test_addresses(self) -> None:
        """
        The agent's address may be a host and port, a URL with an optional path prefix, or a Unix socket. C{-http-addr}
        overrides C{CONSUL_HTTP_ADDR}.
        """
        for text, scheme, address, prefix, unix in (
            ("host:1", "http", "host:1", "", False),
            ("http://host:1", "http", "host:1", "", False),
            ("https://host:1/a/b", "https", "host:1", "/a/b", False),
            ("unix:///run/consul.sock", "http", "/run/consul.sock", "", True),
            ("https://[::1]:8501", "https", "[::1]:8501", "", False),
        ):
            for found in (self.read("-http-addr", text), self.read(CONSUL_HTTP_ADDR=text)):
                self.assertEqual(
                    (found.scheme, found.address, found.prefix, found.unix), (scheme, address, prefix, unix)
                )
        self.assertEqual(self.read("-http-addr=a:1", CONSUL_HTTP_ADDR="b:2").address, "a:1")

    def test_unknownScheme(self) -> None:
        """An agent address with the scheme C{ftp} is refused, and the error names the scheme."""
        error = self.assertRaises(BadSettings, self.read, "-http-addr=ftp://x")
        self.assertEqual(str(error), "Unknown protocol scheme: ftp")

    def test_https(self) -> None:
        """CONSUL_HTTP_SSL switches to HTTPS, and http:// does not override it."""
        self.assertEqual(self.read(CONSUL_HTTP_SSL="true").scheme, "https")
        self.assertEqual(self.read("-http-addr=http://a:1", CONSUL_HTTP_SSL="1").scheme, "https")
        self.assertEqual(self.read(CONSUL_HTTP_SSL="maybe").scheme, "http")
        self.assertEqual(
            self.warnings,
            [r'could not parse CONSUL_HTTP_SSL: error="strconv.ParseBool: parsing \"maybe\": invalid syntax"'],
        )

    def test_verify(self) -> None:
        """
        C{CONSUL_HTTP_SSL_VERIFY=false} turns TLS verification off. An invalid value leaves it on and causes a warning.
        """
        self.assertFalse(self.read(CONSUL_HTTP_SSL_VERIFY="false").verify)
        self.assertTrue(self.read(CONSUL_HTTP_SSL_VERIFY="nope").verify)
        self.assertEqual(len(self.warnings), 1)

    def test_tokens(self) -> None:
        """The order is -token-file, -token, CONSUL_HTTP_TOKEN_FILE, CONSUL_HTTP_TOKEN."""
        one, two = self.file(" one \n"), self.file("two\n")
        variables = {"CONSUL_HTTP_TOKEN": "four", "CONSUL_HTTP_TOKEN_FILE": two}
        self.assertEqual(self.read("-token=three", f"-token-file={one}", **variables).token, "one")
        self.assertEqual(self.read("-token=three", **variables).token, "three")
        self.assertEqual(self.read(**variables).token, "two")
        self.assertEqual(self.read(CONSUL_HTTP_TOKEN="four").token, "four")
        self.assertEqual(self.read("-token-file", self.file("\n"), "-token=three").token, "three")

    def beside_management_file(self, token: str) -> dict[str, str]:
        """The variables with a management token's file, and this token."""
        Path(folder := self.mktemp()).mkdir()
        (file := Path(folder, "management.token")).write_text("root\n")
        return {"CONSUL_HTTP_TOKEN_FILE": str(file), "CONSUL_HTTP_TOKEN": token}

    def test_twoTokens(self) -> None:
        """Commands and clients refuse the management token's file beside another token, and show neither secret."""
        variables = self.beside_management_file("narrow")
        error = self.assertRaises(ValueError, BlockingClient, environment=variables)
        self.assertRegex(str(error), "Unset CONSUL_HTTP_TOKEN_FILE .* or CONSUL_HTTP_TOKEN ")
        self.assertNotRegex(str(error), r"narrow|\broot\b(?!/)")
        for line in ("kv export", "lock a b", "doctor", "connect envoy -bootstrap -proxy-id=a", "snapshot save a"):
            outcome = invoke(*line.split(), environment=variables)
            self.assertEqual((outcome.status, str(error) in outcome.err), (1, True), line)

    def test_oneToken(self) -> None:
        """The management token's file is used if the variable is empty or equal. A flag decides between two tokens."""
        for token in ("", "root"):
            self.assertEqual(self.read(**self.beside_management_file(token)).token, "root")
        variables = self.beside_management_file("narrow")
        self.assertEqual(self.read("-token=mine", **variables).token, "mine")
        self.assertEqual(self.read("-token-file", variables["CONSUL_HTTP_TOKEN_FILE"], **variables).token, "root")

    def test_absentTokenFile(self) -> None:
        """The error for a missing token file names it."""
        error = self.assertRaises(BadSettings, self.read, "-token-file=absent")
        self.assertEqual(str(error), "Error loading token file absent : open absent: no such file or directory")

    def test_auth(self) -> None:
        """CONSUL_HTTP_AUTH is a user, with a password behind the first colon."""
        self.assertEqual(self.read(CONSUL_HTTP_AUTH="me:a:b").auth, ("me", "a:b"))
        self.assertEqual(self.read(CONSUL_HTTP_AUTH="me").auth, ("me", ""))

    def test_tls(self) -> None:
        """
        The TLS files and the server name are read from flags or from variables. A port after the server name is
        dropped.
        """
        names = ("ca_file", "ca_path", "client_cert", "client_key", "server_name")
        flags = ("ca-file", "ca-path", "client-cert", "client-key", "tls-server-name")
        variables = ("CACERT", "CAPATH", "CLIENT_CERT", "CLIENT_KEY", "TLS_SERVER_NAME")
        by_flags = self.read(*(f"-{flag}=x" for flag in flags))
        by_variables = self.read(**{f"CONSUL_{variable}": "x" for variable in variables})
        for name in names:
            self.assertEqual((getattr(by_flags, name), getattr(by_variables, name)), ("x", "x"))
        self.assertEqual(self.read("-tls-server-name=server.dc1.consul:8501").server_name, "server.dc1.consul")
        self.assertEqual(self.read("-tls-server-name=[::1]:8501").server_name, "::1")

    def test_parameters(self) -> None:
        """Datacenter, namespace and partition are parameters of each request."""
        found = self.read("-datacenter=dc2", "-namespace=n", CONSUL_PARTITION="p", CONSUL_NAMESPACE="m")
        self.assertEqual(found.params, (("dc", "dc2"), ("ns", "n"), ("partition", "p")))
