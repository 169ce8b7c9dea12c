"""C{txconsul login} and C{logout}."""

from __future__ import annotations

import os

from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.commands.acl.object_requests import call_api
from txconsul.cli.files import replace_file
from txconsul.cli.http_flags import HTTP_WRITE_FLAGS
from txconsul.cli.input_data import read_text
from txconsul.language.go.flags import KEY_VALUES, STRING, Flag
from txconsul.net.os_errors import file_error


def _write(name: str, secret: str) -> None:
    """Write a secret in one step, into a file that only its owner may read."""
    temporary = os.fsencode(f"{name}.tmp")
    with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
        file.write(secret)
    replace_file(temporary, os.fsencode(name))


@command(
    Flag("bearer-token-file", STRING, "File with the credential to log in with, such as a JWT. Required."),
    Flag("meta", KEY_VALUES, "Metadata for the token's description, `key=value`. May be repeated."),
    Flag("method", STRING, "Name of the auth method. Required."),
    Flag("token-sink-file", STRING, "File for the token's secret. Required."),
    Flag("type", STRING, "Type of the auth method; without effect.", hidden=True),
    *HTTP_WRITE_FLAGS,
)
def login(call: Call) -> None:
    """
    Usage: txconsul login [options]

      Logs in with an auth method, and writes the token that it gets into a file.
      txconsul logout deletes the token.

          $ txconsul login -method=ci -bearer-token-file=jwt -token-sink-file=token
          $ txconsul kv get -token-file=token shop/limits
    """
    flags = call.flags
    if call.rest:
        raise Failed("Should have no non-flag arguments.")
    for name in ("method", "token-sink-file", "bearer-token-file"):
        call.required_flag(name, f"Missing required '-{name}' flag")
    source = flags["bearer-token-file"]
    try:
        bearer_token = read_text(source).strip()
    except OSError as error:
        raise Failed(file_error(error, source)) from None
    if not bearer_token:
        raise Failed(f"No bearer token found in {source}")
    fields = {"AuthMethod": flags["method"], "BearerToken": bearer_token, "Meta": flags["meta"] or None}
    token = call_api(call.client(), "POST", "/v1/acl/login", "Error logging in", fields)
    try:
        _write(flags["token-sink-file"], token["SecretID"])
    except OSError as error:
        raise Failed(f"Error writing token to file sink: {file_error(error, flags['token-sink-file'])}") from None


@command(*HTTP_WRITE_FLAGS)
def logout(call: Call) -> None:
    """
    Usage: txconsul logout [options]

      Deletes the token that txconsul login got.

          $ txconsul logout -token-file=token
    """
    if call.rest:
        raise Failed("Should have no non-flag arguments.")
    call_api(call.client(), "POST", "/v1/acl/logout", "Error destroying token")
