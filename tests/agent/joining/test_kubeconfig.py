"""A kubeconfig is read by the rules of kubectl."""

import json
import os
from base64 import b64decode
from pathlib import Path
from typing import Any
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.joining.kubeconfigs import document
from txconsul.agent.joining import kubeconfig
from txconsul.agent.joining.kubeconfig import ClusterAccess, find_access


class KubeconfigCase(SynchronousTestCase):
    """A directory for files, which is not the working directory."""

    def setUp(self) -> None:
        self.directory = Path(self.mktemp()).absolute()
        self.directory.mkdir(parents=True)

    def write(self, name: str, content: bytes | dict[str, Any]) -> str:
        """Write a file, and return its path."""
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode())
        return str(path)

    def access(self, user: dict[str, Any], **cluster: Any) -> ClusterAccess:
        """Return what is found in a kubeconfig."""
        return find_access(self.write("config", document(user, **cluster)))

    def why(self, user: dict[str, Any]) -> str:
        """Return why a user cannot be used."""
        return str(self.assertRaises(ValueError, self.access, user))


class FileTests(KubeconfigCase):
    """Paths, formats and tokens."""

    def test_relativePaths(self) -> None:
        """Paths are relative to the kubeconfig, and absolute ones stay."""
        found = self.access({"client-certificate": "a/crt", "client-key": "/key"}, **{"certificate-authority": "ca"})
        self.assertEqual(found.cluster["certificate-authority"], f"{self.directory}/ca")
        self.assertEqual(found.user, {"client-certificate": f"{self.directory}/a/crt", "client-key": "/key"})

    def test_severalFiles(self) -> None:
        """The first file with a value wins, and a path is relative to the file that has it."""
        paths = [
            self.write("empty", b""),
            str(self.directory / "missing"),
            self.write("first", document({}) | {"users": None}),
            self.write("below/second", document({"client-key": "key"}, server="https://other")),
            self.write("third", document({}, "two")),
        ]
        expected = ({"server": "https://one"}, {"client-key": f"{self.directory}/below/key"})
        self.assertEqual(find_access(os.pathsep.join(paths)), expected)

    def test_asSaved(self) -> None:
        """A kubeconfig may have a byte order mark, CR LF and, as JSON, tabs."""
        text = json.dumps(document({"token": "a"}), indent="\t").replace("\n", "\r\n")
        for encoding in ("utf-8-sig", "utf-16"):
            self.assertEqual(find_access(self.write("config", text.encode(encoding))).user, {"token": "a"})

    def test_tokenFile(self) -> None:
        """A token file may have a byte order mark and end with a newline."""
        for content in (b"a.b\n", b"\xef\xbb\xbfa.b\r\n", "a.b\r\n".encode("utf-16")):
            self.write("token", content)
            self.assertEqual(self.access({"tokenFile": "token"}).user, {"token": "a.b"})

    def test_tokenAndFile(self) -> None:
        """A token file replaces the token, unless it cannot be read."""
        self.write("token", b"new")
        for name, expected in (("token", "new"), ("missing", "old")):
            self.assertEqual(self.access({"token": "old", "tokenFile": name}).user, {"token": expected})

    def test_noToken(self) -> None:
        """A missing or empty token file raises L{ValueError} with the file's name and the cause."""
        self.write("empty", b"\n")
        self.assertIn("/empty is empty", self.why({"tokenFile": "empty"}))
        self.assertIn("/missing: No such file", self.why({"tokenFile": "missing"}))

    def test_ownPod(self) -> None:
        """Without a kubeconfig, the pod's service account is used."""
        self.write("token", b"a.b\n")
        self.patch(kubeconfig, "SERVICE_ACCOUNT", str(self.directory))
        variables = {"KUBERNETES_SERVICE_HOST": "fd00::1", "KUBERNETES_SERVICE_PORT": "443"}
        with patch.dict(os.environ, variables, KUBECONFIG=str(self.directory / "missing")):
            cluster = {"server": "https://[fd00::1]:443", "certificate-authority": f"{self.directory}/ca.crt"}
            self.assertEqual(find_access(""), (cluster, {"token": "a.b"}))

    def test_identityProvider(self) -> None:
        """An identity provider without an authority of its own is verified with those of the system."""
        self.patch(kubeconfig, "system_authorities", lambda: b"system")
        settings = self.access({"auth-provider": {"name": "oidc"}}).user["auth-provider"]["config"]
        self.assertEqual(b64decode(settings["idp-certificate-authority-data"]), b"system")


class PluginTests(KubeconfigCase):
    """Credential plugins."""

    def plugin(self, script: str, **more: Any) -> dict[str, Any]:
        """Write a plugin beside the kubeconfig, and return a user that names it by a relative path."""
        os.chmod(self.write("plugin", f"#!/bin/sh\n{script}\n".encode()), 0o700)
        return {"exec": {"apiVersion": "v1", "command": "./plugin", **more}}

    def test_token(self) -> None:
        """A plugin gets its arguments and variables, and provides a token."""
        script = """printf '{"status": {"token": "%s.%s"}}' "$1" "$PART" """
        user = self.plugin(script, args=["a"], env=[{"name": "PART", "value": "b"}])
        self.assertEqual(self.access(user).user, {"token": "a.b"})

    def test_certificate(self) -> None:
        """The client certificate and key that a credential plugin prints become the user's credentials, in base64."""
        user = self.plugin("""echo '{"status": {"clientCertificateData": "c", "clientKeyData": "k"}}'""")
        self.assertEqual(self.access(user).user, {"client-certificate-data": "Yw==", "client-key-data": "aw=="})

    def test_clusterInfo(self) -> None:
        """
        A credential plugin with C{provideClusterInfo} gets the cluster's server, CA and extension in
        C{KUBERNETES_EXEC_INFO}.
        """
        script = """echo "$KUBERNETES_EXEC_INFO" >"$0.told"; echo '{"status": {"token": "a"}}'"""
        self.write("ca", b"c")
        extensions = [{"name": "client.authentication.k8s.io/exec", "extension": {"a": 1}}]
        self.access(
            self.plugin(script, provideClusterInfo=True), extensions=extensions, **{"certificate-authority": "ca"}
        )
        told = json.loads((self.directory / "plugin.told").read_text())["spec"]["cluster"]
        self.assertEqual(told, {"server": "https://one", "certificate-authority-data": "Yw==", "config": {"a": 1}})

    def test_failed(self) -> None:
        """
        A credential plugin that fails, prints no credential or cannot be started raises L{ValueError} with the cause.
        """
        self.assertIn("failed with exit code 3: log in first", self.why(self.plugin("echo log in first >&2; exit 3")))
        self.assertIn("printed no ExecCredential", self.why(self.plugin("echo []")))
        self.assertIn("cannot start the plugin", self.why({"exec": {"command": "./missing"}}))

    def test_hangs(self) -> None:
        """A credential plugin that runs for longer than C{PLUGIN_SECONDS} causes an error that says so."""
        self.patch(kubeconfig, "PLUGIN_SECONDS", 0)
        self.assertIn("did not end within 0 s", self.why(self.plugin("exec tail -f /dev/null")))
