"""C{txconsul operator feature}."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from txconsul.cli.arguments import INTERSPERSED
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, SERVER_WRITE_FLAGS
from txconsul.cli.tables import table
from txconsul.language.go.flags import STRING, Flag, FlagError, HelpRequested, parse
from txconsul.records.codec.apipath import api_path

_PATH = "/v1/operator/feature"
_COLUMNS = {
    "Name": "Name",
    "Stage": "Stage",
    "Desired": "DesiredEnabled",
    "Effective": "EffectiveEnabled",
    "Eligible": "Eligible",
    "Source": "Source",
    "Reason": "Reason",
    "Min Version": "MinVersion",
    "Policy Index": "PolicyIndex",
    "Status Index": "StatusIndex",
}
_VALUES = {"enabled": True, "true": True, "disabled": False, "false": False}


def _arguments(call: Call) -> list[str]:
    """Return the arguments, and parse the flags between and behind them too."""
    flags: list[str] = []
    positional: list[str] = []
    unparsed = call.arguments
    with failing("Failed to parse args", FlagError, HelpRequested):
        while unparsed:
            after_flags = parse(call.command.flags, unparsed).rest
            flags += [word for word in unparsed[: len(unparsed) - len(after_flags)] if word != "--"]
            positional, unparsed = positional + after_flags[:1], after_flags[1:]
        call.flags = parse(call.command.flags, flags)
    call.wants_json()  # an unknown format is refused before anything is written
    return positional


def _print(call: Call, gates: Sequence[Mapping[str, Any]]) -> None:
    if call.wants_json():
        call.print(json.dumps(gates, indent=2))
    else:
        call.print(table([[*_COLUMNS], *([str(gate[key]).lower() for key in _COLUMNS.values()] for gate in gates)]))


@command(FORMAT_FLAG, *CLIENT_FLAGS, *SERVER_FLAGS, arguments=0)
def list_gates(call: Call) -> None:
    """
    Usage: txconsul operator feature list [options]

      Lists the feature gates of Consul 2.1, and whether txconsul has each feature.
    """
    _print(call, call.client().call("GET", f"{_PATH}s", error_prefix="Error listing feature gates").json())


@command(FORMAT_FLAG, *CLIENT_FLAGS, *SERVER_FLAGS, arguments=INTERSPERSED)
def get_gate(call: Call) -> None:
    """
    Usage: txconsul operator feature get [options] NAME

      Shows one feature gate.
    """
    words = _arguments(call)
    if len(words) != 1:
        raise Failed("A feature name is required")
    path = api_path(_PATH, words[0])
    _print(call, [call.client().call("GET", path, error_prefix="Error reading feature gate").fields()])


@command(
    Flag("cas", STRING, "Set the gate only if this is the policy index."),
    FORMAT_FLAG,
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=INTERSPERSED,
)
def set_gate(call: Call) -> None:
    """
    Usage: txconsul operator feature set [options] NAME enabled|disabled

      Stores the desired state of a feature gate for the datacenter.
    """
    words = _arguments(call)
    if len(words) != 2 or words[1] not in _VALUES:
        raise Failed("A feature name and enabled|disabled value are required")
    name, enabled, cas = words[0], _VALUES[words[1]], call.flags["cas"]
    params = {} if cas in ("", "null") else {"cas": cas}
    prefix = "Error updating feature gate"
    response = call.client().call("PUT", api_path(_PATH, name), params, body={"Enabled": enabled}, error_prefix=prefix)
    result: Mapping[str, Any] = response.fields()
    if not result["Applied"]:
        raise Failed(f"Feature gate was not updated because policy index {cas} did not match")
    _print(call, [result["Feature"]])
    if result["Feature"]["EffectiveEnabled"] != enabled:
        call.print_error(f"The gate is stored, but has no effect: {result['Feature']['Reason']}")
