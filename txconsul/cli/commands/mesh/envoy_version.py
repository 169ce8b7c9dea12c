"""The version of Envoy for C{connect envoy}. It decides whether Envoy can hide its token."""

from __future__ import annotations

import re
import subprocess

from txconsul.cli.command_call import Call
from txconsul.cli.commands.mesh.envoy_addresses import warn
from txconsul.cli.commands.mesh.envoy_environment import envoy_environment
from txconsul.features.envoy.resources.bootstrap.token import FIRST_VERSION
from txconsul.language.go.flags import BOOL, STRING, Flag

_FIRST = ".".join(map(str, FIRST_VERSION))
#: A version alone, or as Envoy prints it after the hash of its commit.
_VERSION = re.compile(r"(?:^v?|/)([0-9]{1,4})\.([0-9]{1,4})\b")
_TIMEOUT_SECONDS = 5

VERSION_FLAGS = (
    Flag(
        "envoy-version",
        STRING,
        f"The version of Envoy. One before {_FIRST} needs another configuration, and shows its token in its admin "
        "interface. By default the program is asked, except with -bootstrap.",
    ),
    Flag("ignore-envoy-compatibility", BOOL, "Do not ask the program for its version."),
)


def shows_token(call: Call) -> bool:
    """Return whether there is a token that Envoy is too old to hide, and warn if so. An unknown version is not old."""
    if not call.settings().token:
        return False
    match = _VERSION.search(call.flags["envoy-version"] or _ask_program(call))
    if match is None and call.flags["envoy-version"]:
        warn(call, f"-envoy-version is not a version such as {_FIRST}.0. The flag is ignored")
    if match is None or (int(match[1]), int(match[2])) >= FIRST_VERSION:
        return False
    warn(call, f"Envoy {match[1]}.{match[2]} shows its token in its admin interface. Use Envoy {_FIRST} or later")
    return True


def _ask_program(call: Call) -> str:
    """Return what Envoy prints about its version; empty if it is not asked or cannot be run."""
    if call.flags["bootstrap"] or call.flags["ignore-envoy-compatibility"]:
        return ""
    try:
        process = subprocess.run(
            [call.flags["envoy-binary"] or "envoy", "--version"],
            env=envoy_environment(call),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TIMEOUT_SECONDS,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    return process.stdout.decode(errors="replace").rpartition("version:")[2]
