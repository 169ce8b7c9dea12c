"""A real Vault in its development mode, which all tests of a process share. Each test has its own paths."""

import atexit
import json
from functools import cache
from pathlib import Path
from shutil import rmtree
from tempfile import mkdtemp
from typing import Any
from uuid import uuid4

from tests.interop.discovering import needs
from tests.mesh.harness import certificate_files, new_address
from tests.mesh.harness.agent import new_directory, start_process
from tests.real.process import fetch, until

ROOT_TOKEN = "root-token"


class DevVault:
    """
    @ivar url: without TLS; C{tls_url}: with it; C{mutual_url}: also requires a client certificate.
    @ivar socket_url: of a Unix socket.
    @ivar files: for TLS, with the name C{vault.example}. They serve as a client certificate, too.
    """

    def __init__(self) -> None:
        self._address, tls = new_address(), new_address()
        mutual = tls._replace(port=8300)  # no other test uses this host
        self.url, self.tls_url, self.mutual_url = f"http://{self._address}", f"https://{tls}", f"https://{mutual}"
        self.files = files = certificate_files("vault.example", host=tls.host)
        own = {"tls_cert_file": files["cert_file"], "tls_key_file": files["key_file"]}
        verified = {"tls_require_and_verify_client_cert": True, "tls_client_ca_file": files["ca_file"]}
        listeners = [{"address": str(tls), **own}, {"address": str(mutual), **own, **verified}]
        directory = new_directory()
        socket = Path(mkdtemp()) / "vault.sock"  # the path of a socket must be short
        atexit.register(rmtree, socket.parent, ignore_errors=True)
        self.socket_url = f"unix://{socket}"
        blocks = [*({"tcp": one} for one in listeners), {"unix": {"address": str(socket)}}]
        (directory / "vault.json").write_text(json.dumps({"listener": blocks}))
        self.environment = {"VAULT_ADDR": self.url, "VAULT_TOKEN": ROOT_TOKEN, "HOME": str(directory)}
        flags = (f"-dev-root-token-id={ROOT_TOKEN}", f"-dev-listen-address={self._address}", "-dev-no-store-token")
        process = start_process(
            ("vault", "server", "-dev", *flags, f"-config={directory}/vault.json"), self.environment
        )
        atexit.register(process.kill)
        until(
            lambda: self.status("GET", "sys/mounts/secret") == 200, lambda: f"Vault does not serve:\n{process.output}"
        )

    def status(self, method: str, path: str) -> int:
        """Send a request, and return the status of the response."""
        return fetch(*self._address, method, f"/v1/{path}", headers={"X-Vault-Token": ROOT_TOKEN}).status

    def call(self, method: str, path: str, **document: Any) -> Any:
        """Send a request that must succeed, and return C{auth} or C{data} of the response."""
        body = json.dumps(document) if document else None
        answer = fetch(*self._address, method, f"/v1/{path}", body, headers={"X-Vault-Token": ROOT_TOKEN})
        assert answer.status in (200, 204), f"{method} {path}: {answer.body.decode()}"
        return (answer.json().get("auth") or answer.json()["data"]) if answer.body else None

    def policy(self, rules: str) -> str:
        """Create a policy, and return its name."""
        name = unique("policy")
        self.call("PUT", f"sys/policies/acl/{name}", policy=rules)
        return name

    def token(self, rules: str) -> str:
        """Create a renewable token with these rules and no others."""
        fields = {"policies": [self.policy(rules)], "no_default_policy": True, "period": "1h"}
        return self.call("POST", "auth/token/create", **fields)["client_token"]


@cache
def dev_vault() -> DevVault:
    """The shared Vault. Without the program, the test is skipped."""
    needs("vault")
    return DevVault()


def unique(name: str) -> str:
    """A name that no other test uses."""
    return f"{name}-{uuid4().hex[:8]}"
