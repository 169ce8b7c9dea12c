"""
The settings of the certificate authority C{vault}.

Names have the spelling of the HTTP API or that of files: C{RootPKIPath} or C{root_pki_path}. No error contains the
value of a setting that may be a secret.

Source: Consul's documentation of Vault as its certificate authority; Vault's documentation of its auth methods.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit

from txconsul.connect.ca_settings import VAULT_NAMES, BadCASettings, is_common_setting, plain_name, settings_for
from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import parse_bool

#: Where Kubernetes puts the token of a pod's service account.
SERVICE_ACCOUNT_TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"
#: Variables of the server's environment that are the defaults of settings.
_VARIABLES = {
    "CAFile": "VAULT_CACERT",
    "CAPath": "VAULT_CAPATH",
    "CertFile": "VAULT_CLIENT_CERT",
    "KeyFile": "VAULT_CLIENT_KEY",
    "TLSServerName": "VAULT_TLS_SERVER_NAME",
    "Namespace": "VAULT_NAMESPACE",
}
_KNOWN = {plain_name(name) for name in (*VAULT_NAMES, "cluster_id")}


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
    values = {plain_name(name): value for name, value in config.items()}

    def text(name: str) -> str:
        return _text(name, values.get(plain_name(name))) or environment.get(_VARIABLES.get(name, ""), "")

    def mount(kind: str) -> Mount:
        return Mount(text(f"{kind}PKINamespace") or text("Namespace"), _path(f"{kind}PKIPath", text(f"{kind}PKIPath")))

    root, intermediate = mount("Root"), mount("Intermediate")
    if root == intermediate:
        raise ValueError("RootPKIPath and IntermediatePKIPath must be different")
    if bool(text("CertFile")) != bool(text("KeyFile")):
        raise ValueError("CertFile and KeyFile must be set together")
    unused = [name for name in config if plain_name(name) not in _KNOWN and not is_common_setting(name)]
    unused += [name for name, value in config.items() if value and plain_name(name) in ("privatekey", "rootcert")]
    method = values.get("authmethod")
    connection = ConnectionSettings(
        address=_address(text("Address")),
        namespace=text("Namespace"),
        token=text("Token").strip(),
        login=None if method is None else _login(_block("AuthMethod", method), unused),
        ca_file=text("CAFile"),
        ca_path=text("CAPath"),
        cert_file=text("CertFile"),
        key_file=text("KeyFile"),
        server_name=text("TLSServerName"),
        verify=not _flag("TLSSkipVerify", values.get("tlsskipverify")),
    )
    return VaultSettings(
        connection, root, intermediate, common.private_key_type, common.private_key_bits, tuple(sorted(set(unused)))
    )


def _login(method: Mapping[str, object], unused: list[str]) -> Login:
    """@param unused: gets the names that have no effect."""
    unused += [f"AuthMethod.{name}" for name in method if plain_name(name) not in ("type", "mountpath", "params")]
    method = {plain_name(name): value for name, value in method.items()}
    kind = _text("AuthMethod.Type", method.get("type"))
    params = _block("AuthMethod.Params", method.get("params") or {})
    path = f"auth/{_path('AuthMethod.MountPath', _text('AuthMethod.MountPath', method.get('mountpath'))) or kind}/login"
    used = set()

    def param(name: str, *, required: bool = False) -> str:
        used.add(name)
        value = _text(f"AuthMethod.Params.{name}", params.get(name)).strip()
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


def _address(address: str) -> str:
    try:
        url = urlsplit(address)
        is_valid = url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or "?" in address or "#" in address:
        raise ValueError("Address must be the URL of Vault, such as https://vault.example.com:8200")
    return address.rstrip("/")


def _path(name: str, path: str) -> str:
    if path and {"", ".", ".."} & set(path.strip("/").split("/")):
        raise ValueError(f"{name} is not a valid path: {quote(path)}")
    return path.strip("/")


def _block(name: str, value: object) -> Mapping[str, object]:
    """HCL makes a list of one map from a block."""
    if isinstance(value, list | tuple) and len(value) == 1:
        value = value[0]
    if not isinstance(value, Mapping):
        raise ValueError(f"{name} must be a map")
    return value


def _text(name: str, value: object) -> str:
    if value is not None and not isinstance(value, str | int):
        raise ValueError(f"{name} must be a string")
    return "" if value is None else str(value)


def _flag(name: str, value: object) -> bool:
    if value is None or isinstance(value, int | float):
        return bool(value)
    try:
        return parse_bool(str(value) or "false")
    except ValueError:
        raise ValueError(f"{name} must be true or false") from None
