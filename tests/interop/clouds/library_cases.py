"""
Where the libraries for AWS and Kubernetes must differ from their defaults: authorities, changed credentials, busy
servers, and credentials in errors. L{tests.interop.clouds.test_joining} runs this module by L{tests.real.isolation}.
"""

import json
import logging
import os
import ssl
from collections.abc import Callable
from functools import partial
from http.server import HTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.agent.joining.kubeconfigs import document
from tests.agent.snapshots.configuring import settings
from tests.interop.clouds.cloud_cases import ADDRESS, CloudCase, QuietHandler, pod, write_old_certificates
from txconsul.agent.joining import aws
from txconsul.agent.snapshots import bucket
from txconsul.agent.snapshots.bucket import Bucket
from txconsul.agent.snapshots.storage import StorageFailed

SECRET = "s3cret-s3cret"
KEYS = {"access_key_id": "an-id", "secret_access_key": SECRET}


class LibraryCase(CloudCase):
    """
    A server that has an empty bucket, no instances and one pod.

    @ivar seen: the header C{Authorization} of each request.
    @ivar refusals: the status, the header C{Retry-After} and the body of the next responses. C{HEADERS} in a body is
        replaced by the request's credentials.
    """

    def setUp(self) -> None:
        super().setUp()
        self.seen: list[str] = []
        self.refusals: list[tuple[int, str, str]] = []
        self.directory = Path(self.mktemp()).absolute()
        self.directory.mkdir(parents=True)
        variables = patch.dict(
            os.environ,
            AWS_SHARED_CREDENTIALS_FILE=str(self.directory / "credentials"),
            SSL_CERT_FILE="none",
            SSL_CERT_DIR="none",
        )
        variables.start()
        self.addCleanup(variables.stop)
        case = self

        class Handler(QuietHandler):
            retry_after = ""

            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                case.seen.append(self.headers.get("Authorization", ""))
                body = json.dumps({"items": [pod("10.0.0.1")]}) if "pods" in self.path else "<a><reservationSet/></a>"
                status, self.retry_after, body = case.refusals.pop(0) if case.refusals else (200, "", body)
                sent = f"{case.seen[-1]} {self.headers['X-Amz-Security-Token']}"
                self.respond(status, body.replace("HEADERS", sent).encode())

            do_POST = do_GET

            def end_headers(self) -> None:
                if self.retry_after:
                    self.send_header("Retry-After", self.retry_after)
                super().end_headers()

        self.server = HTTPServer((ADDRESS, 0), Handler)
        self.url = f"http://{ADDRESS}:{self.server.server_port}"

    def start(self, with_tls: bool = False) -> None:
        """Start the server. With TLS, its authority is the file C{ca}."""
        if with_tls:
            write_old_certificates(str(self.directory / "ca"))
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.directory / "ca.server")
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
            self.url = self.url.replace("http", "https")
        self.server.serve_forever = partial(self.server.serve_forever, 0.01)
        self.serve(self.server)

    def write(self, name: str, content: str | bytes) -> str:
        """Write a file, and return its path."""
        (self.directory / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return str(self.directory / name)

    def bucket(self, **more: Any) -> Bucket:
        """Return the bucket, which tries each request once."""
        self.patch(bucket, "_ATTEMPTS", 1)
        keys = {"s3_bucket": "backups", "s3_region": "eu-west-1", "s3_endpoint": self.url, "s3_force_path_style": True}
        return Bucket(settings({"aws_storage": keys | more}).buckets[0])

    def aws(self, **more: str) -> str:
        """Return an entry of C{retry_join} for AWS."""
        keys = {"provider": "aws", "tag_key": "a", "region": "eu-west-1", "endpoint": self.url} | more
        return " ".join(f"{key}={json.dumps(value)}" for key, value in keys.items())

    def k8s(self, user: dict[str, Any], **cluster: Any) -> str:
        """Return an entry of C{retry_join} for Kubernetes."""
        return self.kubeconfig(json.dumps(document(user, **{"server": self.url, **cluster})))

    def kubeconfig(self, content: str | bytes) -> str:
        """Return an entry of C{retry_join} for a kubeconfig with this content."""
        return f"provider=k8s kubeconfig={self.write('config', content)}"


class RepeatedLookupTests(LibraryCase):
    """An agent without servers asks its provider every few seconds."""

    async def test_descriptions(self) -> None:
        """A further lookup loads no second copy of the descriptions of AWS's APIs."""
        from botocore.loaders import JSONFileLoader

        self.start()
        await self.find(self.aws(**KEYS))
        with patch.object(JSONFileLoader, "load_file", autospec=True, side_effect=JSONFileLoader.load_file) as load:
            await self.find(self.aws(**KEYS))
        self.assertEqual([call.args[1] for call in load.call_args_list if call.args[1].endswith("service-2")], [])


class AuthorityTests(LibraryCase):
    """Which certificates are trusted."""

    def setUp(self) -> None:
        super().setUp()
        self.start(with_tls=True)

    async def test_system(self) -> None:
        """The bucket and the provider trust the system's file and the system's directory."""
        for variables in ({"SSL_CERT_FILE": str(self.directory / "ca")}, {"SSL_CERT_DIR": str(self.directory)}):
            with patch.dict(os.environ, variables):
                self.assertEqual(self.bucket(**KEYS).sizes(), {})
                self.assertEqual(await self.find(self.aws(**KEYS)), [])

    def test_unknown(self) -> None:
        """An authority that the system lacks is not trusted."""
        del os.environ["SSL_CERT_FILE"], os.environ["SSL_CERT_DIR"]
        self.assertIn("CERTIFICATE_VERIFY_FAILED", str(self.assertRaises(StorageFailed, self.bucket(**KEYS).sizes)))

    def test_named(self) -> None:
        """An authority that the user names replaces those of the system."""
        write_old_certificates(other := str(self.directory / "other"))
        with patch.dict(os.environ, SSL_CERT_FILE=str(self.directory / "ca"), AWS_CA_BUNDLE=other):
            error = self.assertRaises(StorageFailed, self.bucket(**KEYS).sizes)
        self.assertIn("CERTIFICATE_VERIFY_FAILED", str(error))


class RotationTests(LibraryCase):
    """AWS's credentials file changes while a bucket is used."""

    def setUp(self) -> None:
        super().setUp()
        self.start()
        self.write_key("first")
        self.used = self.bucket()
        self.assertEqual(self.key(), "first")

    def write_key(self, name: str, encoding: str = "utf-8") -> None:
        """Write the file."""
        self.write("credentials", f"[default]\r\naws_access_key_id={name}\r\naws_secret_access_key=a".encode(encoding))

    def key(self) -> str:
        """Send a request, and return the ID of its key."""
        self.used.sizes()
        return self.seen[-1].partition("Credential=")[2].partition("/")[0]

    def test_newKey(self) -> None:
        """The next request has the new key, also if the file has a byte order mark."""
        for encoding in ("utf-8", "utf-8-sig"):
            self.write_key(encoding, encoding)
            self.assertEqual(self.key(), encoding)

    def test_halfWritten(self) -> None:
        """The former key is used while the file is empty, incomplete or missing."""
        for content in ("", "[def", "[default]\n", "[default]\naws_access_key_id=second\n"):
            self.write("credentials", content)
            self.assertEqual(self.key(), "first")
        (self.directory / "credentials").unlink()
        self.assertEqual(self.key(), "first")

    def test_afterFailure(self) -> None:
        """After a failure, the credentials are looked for again in all places."""
        self.refusals = [(403, "", "")]
        self.assertRaises(StorageFailed, self.key)
        with patch.dict(os.environ, AWS_ACCESS_KEY_ID="second", AWS_SECRET_ACCESS_KEY="a"):
            self.assertEqual(self.key(), "second")


class BusyTests(LibraryCase):
    """The API server of Kubernetes sheds load."""

    async def test_repeated(self) -> None:
        """The request is repeated when the server asks for that."""
        self.start()
        self.refusals = [(429, "0", ""), (503, "0", "")]
        self.assertEqual(await self.find(self.k8s({})), ["10.0.0.1"])

    async def test_tooLate(self) -> None:
        """The lookup fails with status 429 instead of waiting if the server asks for a retry after an hour."""
        self.start()
        self.refusals = [(429, "3600", "")]
        self.assertIn("429 Too Many Requests", await self.why(self.k8s({})))


class CredentialTests(LibraryCase):
    """Each way in which a library gets a credential, with a fault at which it would quote that."""

    def setUp(self) -> None:
        super().setUp()
        self.start()
        self.logged: list[str] = []
        handler = logging.Handler()
        handler.emit = lambda record: self.logged.append(handler.format(record))
        logging.root.addHandler(handler)
        self.addCleanup(logging.root.removeHandler, handler)

    def check(self, error: object, cause: str) -> None:
        """Check that an error has its cause, and that neither it nor Python's log has the credential."""
        self.assertIn(cause, str(error))
        self.assertNotIn("s3cret", f"{error} {self.logged}")

    async def test_kubernetes(self) -> None:
        """No error of C{provider=k8s} has a credential."""
        self.write("token", f"{SECRET}\n{SECRET}\n")
        misplaced = document({}, server=self.url) | {"users": [{"name": "one", "token": SECRET}]}
        variables = [{"name": "KEY", "value": SECRET}]
        failing = {"command": "sh", "args": ["-c", "echo bad $KEY >&2; exit 1"], "env": variables}
        printing = {"command": "echo", "args": [json.dumps({"status": {"token": SECRET}})]}
        closed = f"http://me:{SECRET}@{ADDRESS}:1"
        rows: list[tuple[Callable[[], str], str]] = [
            (lambda: self.k8s({"tokenFile": "token"}), "several lines"),
            (lambda: self.k8s({"token": f"{SECRET}\u2026"}), "a header cannot have"),
            (lambda: self.k8s({"token": SECRET}), "refused Bearer [hidden]"),
            (lambda: self.k8s({"username": "me", "password": SECRET}), "refused Basic [hidden]"),
            (lambda: self.k8s({"exec": printing}), "refused Bearer [hidden]"),
            (lambda: self.k8s({"exec": failing}), "exit code 1: bad [hidden]"),
            (lambda: self.k8s({"exec": {"command": "echo", "args": [SECRET]}}), "no ExecCredential"),
            (lambda: self.k8s({"exec": {"env": variables}}), "needs a command"),
            (lambda: self.k8s({"auth-provider": {"name": "oidc", "config": {"client-secret": SECRET}}}), "id-token"),
            (lambda: self.k8s({}, server=closed), "Connection refused"),
            (lambda: self.k8s({}, server=f"{closed}x"), "error listing pods"),
            (lambda: self.kubeconfig(json.dumps(misplaced)), "refused"),
            (lambda: self.kubeconfig(f"password: *{SECRET}"), "not valid YAML in line 1"),
            (lambda: self.kubeconfig(f"token: {SECRET}".encode() + b"\xff"), "not valid UTF-8 in line 1"),
        ]
        for entry, cause in rows:
            self.refusals = [(401, "", '{"message": "refused HEADERS"}')]
            self.check(await self.why(entry()), cause)

    async def test_aws(self) -> None:
        """No error of a bucket or of C{provider=aws} has a credential."""
        from_file = f"aws_access_key_id=a\naws_secret_access_key=b\naws_session_token={SECRET}"
        role = {"Version": 1, "AccessKeyId": "a", "SecretAccessKey": "b", "SessionToken": SECRET}
        error = "<Error><Code>Bad</Code><Message>refused HEADERS</Message></Error>"
        quoting = f"<Response>{error}<Errors>{error}</Errors></Response>"
        rows = [
            (KEYS | {"session_token": f"{SECRET}\nx"}, "", self.url, "Invalid header value"),
            (KEYS | {"session_token": SECRET}, "", self.url, "refused"),
            ({}, from_file, self.url, "refused"),
            ({}, f"credential_process=cat {self.write('role', json.dumps(role))}", self.url, "refused"),
            ({}, f"credential_process=sh -c 'echo bad eyJ{SECRET * 2} >&2; exit 1'", self.url, "bad"),
            ({}, SECRET, self.url, "Unable to parse config file"),
            (KEYS, "", f"http://me:{SECRET}@{ADDRESS}:1", "Could not connect"),
            (KEYS, "", f"http://me:{SECRET}@", "Invalid endpoint"),
            (KEYS, "", f"me:{SECRET}@{ADDRESS}", "must begin with"),
        ]
        self.patch(aws, "_ATTEMPTS", 1)
        for keys, profile, url, cause in rows:
            self.write("credentials", f"[default]\n{profile}\n")
            self.refusals = [(403, "", error), (403, "", quoting)]
            failed = self.assertRaises(StorageFailed, lambda: self.bucket(s3_endpoint=url, **keys).sizes())  # noqa: B023
            self.check(failed, cause)
            self.check(await self.why(self.aws(endpoint=url, **keys)), cause)
