"""C{txconsul login} and C{logout}."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from txconsul.cli.arguments import ONLY_FLAGS
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.commands.acl.object_requests import Item, call_api
from txconsul.cli.files import check_replaceable, output_file, replacement
from txconsul.cli.http_flags import HTTP_WRITE_FLAGS
from txconsul.cli.input_data import read_text
from txconsul.language.go.flags import KEY_VALUES, OPTIONAL_BOOL, STRING, Flag
from txconsul.net.os_errors import file_error
from txconsul.system.paths import exists
from txconsul.system.special_files import is_special
lazy from txconsul.cli.commands.acl import browser_login

_CALLBACK_ADDRESS = "localhost:8550"
#: Appended to the name of a token's file: the file with the URL of the logout at the OIDC provider.
_LOGOUT_SUFFIX = ".oidc-logout"


@contextmanager
def _folder_of(name: str) -> Iterator[None]:
    """Create the missing folders of a file, and remove them again if the block fails."""
    missing = [folder for folder in Path(name).parents if not os.path.lexists(folder)]
    try:
        os.makedirs(os.path.dirname(name) or os.curdir, 0o755, exist_ok=True)
        yield
    except BaseException:
        for folder in missing:
            with suppress(OSError):
                folder.rmdir()
        raise


def _remove(name: str) -> None:
    check_replaceable(name)
    with suppress(FileNotFoundError):
        os.remove(os.fsencode(name))


@command(
    Flag(
        "bearer-token-file",
        STRING,
        "File with the credential to log in with, such as a JWT. Required unless -type=oidc.",
    ),
    Flag("meta", KEY_VALUES, "Metadata for the token's description, `key=value`. May be repeated."),
    Flag("method", STRING, "Name of the auth method. Required."),
    Flag(
        "oidc-callback-listen-addr",
        STRING,
        f"`address` and port to which the browser returns from the provider. Default {_CALLBACK_ADDRESS}.",
    ),
    Flag("token-sink-file", STRING, "File for the token's secret. Required."),
    Flag("type", STRING, "Type of the auth method. With oidc, you log in with a browser."),
    *HTTP_WRITE_FLAGS,
    arguments=ONLY_FLAGS,
)
def login(call: Call) -> None:
    """
    Usage: txconsul login [options]

      Logs in with an auth method, and writes the token that it gets into a file.
      txconsul logout deletes the token.

          $ txconsul login -method=ci -bearer-token-file=jwt -token-sink-file=token
          $ txconsul login -method=sso -type=oidc -token-sink-file=token
          $ txconsul kv get -token-file=token shop/limits
    """
    for name in ("method", "token-sink-file"):
        call.required_flag(name, f"Missing required '-{name}' flag")
    sink = call.flags["token-sink-file"]
    try:
        with _folder_of(sink), output_file(call, sink) as file:
            token = _log_in_with_browser(call) if call.flags["type"] == "oidc" else _log_in_with_bearer_token(call)
            file.write(token["SecretID"].encode())
        if is_special(sink):
            return
        if logout_url := token.get("IDPLogoutURL"):
            with replacement(sink + _LOGOUT_SUFFIX) as file:
                file.write(logout_url.encode())
        else:
            _remove(sink + _LOGOUT_SUFFIX)  # that of an earlier login
    except OSError as error:
        raise Failed(f"Error writing token to file sink: {file_error(error, sink)}") from None


def _log_in_with_bearer_token(call: Call) -> Item:
    call.warn_ignored("without -type=oidc", "oidc-callback-listen-addr")
    source = call.required_flag("bearer-token-file", "Missing required '-bearer-token-file' flag")
    try:
        bearer_token = read_text(source).strip()
    except OSError as error:
        raise Failed(file_error(error, source)) from None
    if not bearer_token:
        raise Failed(f"No bearer token found in {source}")
    fields = {"AuthMethod": call.flags["method"], "BearerToken": bearer_token, "Meta": call.flags["meta"] or None}
    token: Item = call_api(call.client(), "POST", "/v1/acl/login", "Error logging in", fields)
    return token


def _log_in_with_browser(call: Call) -> Item:
    if call.flags["bearer-token-file"]:
        raise Failed("Cannot use '-bearer-token-file' flag with '-type=oidc'")
    return browser_login.log_in(call, call.flags["oidc-callback-listen-addr"] or _CALLBACK_ADDRESS)


@command(
    Flag(
        "open-browser",
        OPTIONAL_BOOL,
        "After a login with OIDC, open the provider's logout page. Also set by CONSUL_LOGOUT_OPEN_BROWSER.",
    ),
    *HTTP_WRITE_FLAGS,
    arguments=ONLY_FLAGS,
)
def logout(call: Call) -> None:
    """
    Usage: txconsul logout [options]

      Deletes the token that txconsul login got. With the token's file of a login
      with OIDC, it also shows the URL that ends the session at the provider.

          $ txconsul logout -token-file=token
    """
    client = call.client()
    try:
        call_api(client, "POST", "/v1/acl/logout", "Error destroying token")
    except Failed:
        _show_logout_url(call)  # the session may outlast the token; the file stays for the next attempt
        raise
    if name := _show_logout_url(call):
        with failing(f"Error deleting {name}", OSError):
            _remove(name)


def _show_logout_url(call: Call) -> str:
    """Show the URL of the logout at the provider, and return the name of its file; empty if there is none."""
    flags, environment = call.flags, call.environment
    token_file = flags["token-file"] or ("" if flags["token"] else environment.get("CONSUL_HTTP_TOKEN_FILE", ""))
    name = token_file + _LOGOUT_SUFFIX
    with failing(f"Error reading {name}", OSError):
        if not token_file or not exists(name):
            return ""
        url = read_text(name).strip()
    if not (url.startswith("https://") and url.isprintable()):
        call.print_error(f"{name} does not contain an https URL")
        return name
    call.print(f"To also end your identity provider session, open the following URL in a browser:\n    {url}")
    opens = flags["open-browser"]
    if opens is None:
        opens = environment.get("CONSUL_LOGOUT_OPEN_BROWSER", "").lower() in ("1", "t", "true")
    if opens and browser_login.open_browser(call, url):
        call.print("Opened the identity provider logout URL in your default browser.")
    return name
