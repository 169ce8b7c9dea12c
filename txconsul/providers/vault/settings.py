"""
The settings of the certificate authority C{vault}.

Names have the spelling of the HTTP API or that of files: C{RootPKIPath} or C{root_pki_path}. No error contains the
value of a setting that may be a secret.

Missing settings come from C{VAULT_NAMESPACE}, C{VAULT_CACERT}, C{VAULT_CAPATH}, C{VAULT_CLIENT_CERT},
C{VAULT_CLIENT_KEY} and C{VAULT_TLS_SERVER_NAME}. C{HTTPS_PROXY} and C{NO_PROXY} apply to the address.

Source: Consul's documentation of Vault as its certificate authority; Vault's documentation of its auth methods.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit

from txconsul.connect.ca.ca_settings import (
    BadCASettings,
    VaultAuthMethod,
    is_common_setting,
    read_vault_config,
    settings_for,
)
from txconsul.language.go.quote import quote
from txconsul.records.weak_decode import plain_name, read_value

#: Where Kubernetes puts the token of a pod's service account.
SERVICE_ACCOUNT_TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"


class Mount(NamedTuple):
    """A PKI secrets engine. @ivar path: without slashes at its ends."""

    namespace: str
    path: str


class Login(NamedTuple):
    """
    A login with an auth method.

    @ivar path: of the request.
    @ivar values: fields of the request.
    @ivar files: further fields, each with the file that has its value. They are read for each login.
    """

    path: str
    values: Mapping[str, object]
    files: Mapping[str, str]


@dataclass(frozen=True, kw_only=True)
class ConnectionSettings:
    """How to reach Vault, and how to get a token. @ivar namespace: that of the token."""

    address: str = field(repr=False)
    namespace: str
    token: str = field(repr=False)
    login: Login | None = field(repr=False)
    ca_file: str
    ca_path: str
    cert_file: str
    key_file: str
    server_name: str
    verify: bool


class VaultSettings(NamedTuple):
    """
    @ivar root: its path is empty in secondary datacenters that name none.
    @ivar unused: the names of settings that have no effect.
    """

    connection: ConnectionSettings
    root: Mount
    intermediate: Mount
    key_type: str
    key_bits: int
    unused: tuple[str, ...]


def read_settings(config: Mapping[str, object], is_primary: bool, environment: Mapping[str, str]) -> VaultSettings:
    """
    Read and validate a configuration.

    @raise ValueError: it is invalid.
    """
    try:
        common = settings_for("vault", config, is_primary)
    except BadCASettings as error:
        raise ValueError(str(error)) from None
    decoded = read_vault_config(config)
    given = decoded.settings
    namespace = given.namespace or environment.get("VAULT_NAMESPACE", "")
    root = Mount(given.root_namespace or namespace, _path("RootPKIPath", given.root_path))
    intermediate = Mount(
        given.intermediate_namespace or namespace, _path("IntermediatePKIPath", given.intermediate_path)
    )
    if root == intermediate:
        raise ValueError("RootPKIPath and IntermediatePKIPath must be different")
    unused = [name for name in decoded.unknown if plain_name(name) != "clusterid" and not is_common_setting(name)]
    unused += [name for name, value in config.items() if value and plain_name(name) in ("privatekey", "rootcert")]
    connection = ConnectionSettings(
        address=_address(given.address),
        namespace=namespace,
        token=given.token.strip(),
        login=None if given.auth_method is None else _login(given.auth_method, unused),
        ca_file=given.ca_file or environment.get("VAULT_CACERT", ""),
        ca_path=given.ca_path or environment.get("VAULT_CAPATH", ""),
        cert_file=given.cert_file or environment.get("VAULT_CLIENT_CERT", ""),
        key_file=given.key_file or environment.get("VAULT_CLIENT_KEY", ""),
        server_name=given.tls_server_name or environment.get("VAULT_TLS_SERVER_NAME", ""),
        verify=not given.tls_skip_verify,
    )
    if bool(connection.cert_file) != bool(connection.key_file):
        raise ValueError("CertFile and KeyFile must be set together")
    return VaultSettings(
        connection, root, intermediate, common.private_key_type, common.private_key_bits, tuple(sorted(set(unused)))
    )


def _login(method: VaultAuthMethod, unused: list[str]) -> Login:
    """Return the login for a Vault auth method, and add the names of parameters without effect to C{unused}."""
    kind = method.type
    params = {name: _without_fraction(value) for name, value in (method.params or {}).items()}
    path = f"auth/{_path('AuthMethod.MountPath', method.mount_path) or kind}/login"
    used = set()

    def param(name: str, *, required: bool = False) -> str:
        used.add(name)
        try:
            value = read_value(str, params.get(name)).strip()
        except ValueError:
            raise ValueError(f"AuthMethod.Params.{name} must be a string") from None
        if required and not value:
            raise ValueError(f"the Vault auth method {kind} needs the parameter {name}")
        return value

    values: dict[str, object] = {}
    if kind == "approle":
        if param("role_id") or param("secret_id"):
            return Login(path, params, {})
        files = {"role_id": param("role_id_file_path", required=True)}
        if param("secret_id_file_path"):
            files["secret_id"] = param("secret_id_file_path")
    elif kind in ("kubernetes", "jwt"):
        values["role"] = param("role", required=True)
        if param("jwt"):
            return Login(path, params, {})
        files = {"jwt": param("path", required=True) if kind == "jwt" else param("token_path") or SERVICE_ACCOUNT_TOKEN}
    else:
        raise ValueError(
            f"the Vault auth method {quote(kind)} is not supported: use approle, kubernetes or jwt, or set Token"
        )
    unused += [f"AuthMethod.Params.{name}" for name in params if name not in used]
    return Login(path, values, files)


def socket_path(address: str) -> str:
    """Return the path of the Unix socket that an address names; empty if it names none."""
    return address.removeprefix("unix://") if address.startswith("unix://") else ""


def _address(address: str) -> str:
    try:
        url = urlsplit(address)
        is_valid = url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0
        is_valid = is_valid or (bool(socket_path(address).strip("/")) and address.isprintable())
    except ValueError:
        is_valid = False
    if not is_valid or "?" in address or "#" in address:
        raise ValueError("Address must be the URL of Vault, such as https://vault.example.com:8200")
    return address.rstrip("/")


def _path(name: str, path: str) -> str:
    if path and {"", ".", ".."} & set(path.strip("/").split("/")):
        raise ValueError(f"{name} is not a valid path: {quote(path)}")
    return path.strip("/")


def _without_fraction(value: object) -> object:
    """Return a whole number as Consul sends it to Vault. Its snapshots have floats."""
    return int(value) if isinstance(value, float) and value.is_integer() else value
