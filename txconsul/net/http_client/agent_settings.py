"""
The agent's address and credentials for the command line and the client: from flags, else environment variables.

Commands import this module, so it must not import Twisted.

Source: Consul's documentation of the command line, "Environment variables".
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from txconsul.errors import mask_secrets
from txconsul.language.go.flags import Parsed
from txconsul.language.go.strconv import parse_bool
from txconsul.net.os_errors import file_error

_DEFAULT_ADDRESS = "127.0.0.1:8500"
_TOKEN_BYTES_MAX = 64 << 10


class BadSettings(ValueError):
    """The settings cannot be used; the message is for the user."""


class ClientSettings(NamedTuple):
    """
    What a client needs for its requests.

    @ivar scheme: C{http} or C{https}.
    @ivar address: C{host:port}, or the path of a socket if C{unix} is true.
    @ivar prefix: the path of a reverse proxy, before the path of each request. It starts with a slash, or is empty.
    @ivar auth: user and password for HTTP's basic authentication.
    @ivar server_name: expected in the agent's certificate; empty for the host of the address.
    @ivar params: parameters of every request: dc, ns, partition, stale.
    @ivar token_file: the absolute path from which the token was read; empty if it was given in another way.
    @ivar patience: the seconds for which a command waits for each part of a response; None for no limit.
    """

    address: str = _DEFAULT_ADDRESS
    scheme: str = "http"
    unix: bool = False
    prefix: str = ""
    token: str = ""
    auth: tuple[str, str] | None = None
    ca_file: str = ""
    ca_path: str = ""
    client_cert: str = ""
    client_key: str = ""
    server_name: str = ""
    verify: bool = True
    params: tuple[tuple[str, str], ...] = ()
    token_file: str = ""
    patience: float | None = None

    def with_present_token(self) -> ClientSettings:
        """Return the settings with the token that C{token_file} has now. A missing or empty file changes nothing."""
        try:
            return self._replace(token=_token_of_file(self.token_file) or self.token) if self.token_file else self
        except BadSettings:
            return self

    @property
    def tls_files(self) -> tuple[str, str, str, str]:
        """The names in C{ca_file}, C{ca_path}, C{client_cert} and C{client_key}."""
        return self.ca_file, self.ca_path, self.client_cert, self.client_key

    @property
    def host(self) -> str:
        """The value of the C{Host} header."""
        return "localhost" if self.unix else self.address

    @property
    def credentials(self) -> dict[str, str]:
        """Return the headers with the token and the password, which every request gets."""
        headers = {"X-Consul-Token": self.token} if self.token else {}
        if self.auth:
            from base64 import b64encode

            pair = ":".join(self.auth).encode("utf-8", "surrogateescape")
            headers["Authorization"] = f"Basic {b64encode(pair).decode()}"
        return headers


def read_settings(parsed: Parsed, environment: Mapping[str, str], warn: Callable[[str], None]) -> ClientSettings:
    """
    Return the settings for the connection to the agent, from a command's flags and the environment.

    @param parsed: any flags, with or without those of the connection.
    @param warn: called for each environment variable that cannot be parsed.
    @raise BadSettings: an unknown scheme, a token file that cannot be read, or variables that conflict.
    """
    flags = parsed.values

    def flag_or_variable(flag: str, variable: str) -> str:
        """The flag's value, else the variable's."""
        value = flags.get(flag)
        return str(value) if value else environment.get(variable, "")

    scheme = "https" if _env_bool("CONSUL_HTTP_SSL", environment, False, warn) else "http"
    address = flag_or_variable("http-addr", "CONSUL_HTTP_ADDR") or _DEFAULT_ADDRESS
    scheme, address, prefix, unix = _split_address(address, scheme)
    server_name = flag_or_variable("tls-server-name", "CONSUL_TLS_SERVER_NAME")
    if server_name.rfind(":") > server_name.rfind("]"):
        server_name = server_name.rpartition(":")[0]
    params = {
        "dc": flags.get("datacenter") or "",
        "ns": flag_or_variable("namespace", "CONSUL_NAMESPACE"),
        "partition": flag_or_variable("partition", "CONSUL_PARTITION"),
    }
    user, _, password = environment.get("CONSUL_HTTP_AUTH", "").partition(":")
    token, token_file = _token(flags, environment)
    return ClientSettings(
        address=address,
        scheme=scheme,
        unix=unix,
        prefix=prefix,
        token=token,
        token_file=token_file and os.path.abspath(token_file),
        auth=(user, password) if user or password else None,
        ca_file=flag_or_variable("ca-file", "CONSUL_CACERT"),
        ca_path=flag_or_variable("ca-path", "CONSUL_CAPATH"),
        client_cert=flag_or_variable("client-cert", "CONSUL_CLIENT_CERT"),
        client_key=flag_or_variable("client-key", "CONSUL_CLIENT_KEY"),
        server_name=server_name.strip("[]"),
        # Consul stops verifying if it does not know the word; here a typing error keeps it on
        verify=_env_bool("CONSUL_HTTP_SSL_VERIFY", environment, True, warn),
        params=tuple(pair for pair in params.items() if pair[1]) + ((("stale", ""),) if flags.get("stale") else ()),
    )


def denies_by_default(headers: Mapping[str, str]) -> bool:
    """Return whether a response says that ACLs deny by default. A caller without a token is told no more than that."""
    return headers.get("x-consul-default-acl-policy") == "deny"


def is_from_agent(headers: Iterable[str]) -> bool:
    """Whether these headers, in lower case, are from an agent's API. Only then does 404 mean "no such thing"."""
    return any(name.startswith("x-consul-") for name in headers)


def _env_bool(variable: str, environment: Mapping[str, str], default: bool, warn: Callable[[str], None]) -> bool:
    text = environment.get(variable, "")
    if not text:
        return default
    try:
        return parse_bool(text)
    except ValueError as error:
        from txconsul.language.go.quote import quote

        warn(f"could not parse {variable}: error={quote(str(error))}")
        return default


def _split_address(address: str, scheme: str) -> tuple[str, str, str, bool]:
    """Split an address into scheme, host or socket path, prefix for paths, and whether it is a unix socket."""
    word, separator, rest = address.partition("://")
    if not separator:
        return scheme, address, "", False
    if word == "unix":
        return scheme, rest, "", True
    if word not in ("http", "https"):
        raise BadSettings(f"Unknown protocol scheme: {word}")
    host, slash, path = rest.partition("/")
    if f"{path}/".startswith("v1/kv/"):  # the agent would take the paths of all requests for keys
        raise BadSettings(f"The address of the agent must end before /{path}")
    # http:// does not override CONSUL_HTTP_SSL
    return "https" if word == "https" else scheme, host, (slash + path).rstrip("/"), False


def _token(flags: Mapping[str, object], environment: Mapping[str, str]) -> tuple[str, str]:
    """
    Return the first of -token-file, -token, CONSUL_HTTP_TOKEN_FILE and CONSUL_HTTP_TOKEN, and the file's name.

    @raise BadSettings: the variables have the management token's file and another token. Either may be inherited by
        mistake: the file would let a program do everything, and the other token would make a backup incomplete.
    """
    flag, variable = str(flags.get("token") or ""), environment.get("CONSUL_HTTP_TOKEN", "")
    file = str(flags.get("token-file") or ("" if flag else environment.get("CONSUL_HTTP_TOKEN_FILE", "")))
    token = (file and _token_of_file(file)) or flag or variable
    is_management = not flags.get("token-file") and os.path.basename(file) == "management.token"
    if is_management and variable.strip() not in ("", token.strip()):
        raise BadSettings(
            f"CONSUL_HTTP_TOKEN_FILE names the management token ({file}), but CONSUL_HTTP_TOKEN has another token. "
            "Unset CONSUL_HTTP_TOKEN_FILE to use that other token, or CONSUL_HTTP_TOKEN to use the management token."
        )
    return token, file


def _token_of_file(name: str) -> str:
    # Only here, so that commands without a token file start quickly.
    from txconsul.language.text_file_decoding import BadText, decode_text
    from txconsul.system.files import read_whole

    try:
        with open(os.fsencode(name), "rb") as file:
            return decode_text(read_whole(file, _TOKEN_BYTES_MAX), name).strip()
    except OSError as error:
        raise BadSettings(f"Error loading token file {mask_secrets(name)} : {file_error(error, name)}") from None
    except BadText as error:
        raise BadSettings(f"Error loading token file {error}") from None
