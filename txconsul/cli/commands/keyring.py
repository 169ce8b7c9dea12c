"""C{txconsul keyring}: change or list the keys that encrypt gossip."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.language.go.flags import BOOL, INT, STRING, Flag

#: Consul's limit.
_RELAY_FACTOR_MAX = 5
#: By flag: the HTTP method, and the text that is shown before the request.
_CHANGES = {
    "install": ("POST", "Installing new gossip encryption key..."),
    "use": ("PUT", "Changing primary gossip encryption key..."),
    "remove": ("DELETE", "Removing gossip encryption key..."),
}


@command(
    Flag("install", STRING, "Install this key on all agents, so that they can decrypt with it."),
    Flag("use", STRING, "Make all agents encrypt with this key. It must be installed."),
    Flag("remove", STRING, "Remove this key from all agents. It must not be the one that they encrypt with."),
    Flag("list", BOOL, "List the keys, and how many agents have each."),
    Flag("list-primary", BOOL, "List the keys that agents encrypt with."),
    Flag("relay-factor", INT, f"Send each answer also through so many other agents, up to {_RELAY_FACTOR_MAX}."),
    Flag("local-only", BOOL, "With -list: ask only the agent's own datacenter."),
    FORMAT_FLAG,
    *CLIENT_FLAGS,
)
def run(call: Call) -> int | None:
    """
    Usage: txconsul keyring [options]

      Changes or lists the keys that encrypt gossip, on all agents of all
      datacenters. Change the key in three steps, each after the success of the one
      before:

          $ txconsul keyring -install=KEY
          $ txconsul keyring -use=KEY
          $ txconsul keyring -remove=OLD-KEY

      The exit status is 1 if an agent failed or did not answer. txconsul keygen
      makes a key.
    """
    actions = [name for name in ("list", "list-primary", *_CHANGES) if call.flags[name]]
    if not actions:
        return SHOW_HELP
    if len(actions) > 1:
        raise Failed("Only a single action is allowed")
    if not 0 <= call.flags["relay-factor"] <= _RELAY_FACTOR_MAX:
        raise Failed(f"Error parsing relay factor: Relay factor must be in range: [0, {_RELAY_FACTOR_MAX}]")
    if call.flags["local-only"] and actions != ["list"]:
        raise Failed("Error validating local-only: local-only can only be set for list requests")
    params = {"relay-factor": str(call.flags["relay-factor"])} if call.flags["relay-factor"] else {}
    if actions[0] in _CHANGES:
        _change_keyring(call, actions[0], params)
    elif actions[0] == "list":
        _list_keys(call, "Gathering installed encryption keys...", "Keys", params)
    else:
        _list_keys(call, "Gathering installed primary encryption keys...", "PrimaryKeys", params)
    return None


def _change_keyring(call: Call, flag: str, params: Mapping[str, str]) -> None:
    if call.wants_json():
        raise Failed("-format=json can only be used with -list or -list-primary")
    method, text = _CHANGES[flag]
    client = call.client()
    call.print(f"==> {text}")
    client.call(method, "/v1/operator/keyring", params, body={"Key": call.flags[flag]}, error_prefix="error").read()


def _list_keys(call: Call, text: str, column: str, params: Mapping[str, str]) -> None:
    as_json, client = call.wants_json(), call.client()
    (call.print_error if as_json else call.print)(f"==> {text}")
    local_params = {"local-only": "true"} if call.flags["local-only"] else {}
    pools = client.call("GET", "/v1/operator/keyring", {**params, **local_params}, error_prefix="error").objects()
    if as_json:
        omitted_field = "Keys" if call.flags["list-primary"] else None
        call.print_json([{name: value for name, value in pool.items() if name != omitted_field} for pool in pools])
        return
    for pool in pools:
        call.print(_pool_text(pool, column))


def _pool_text(pool: Mapping[str, Any], column: str) -> str:
    """The output for one gossip pool: its keys, and how many members have each."""
    name = "WAN" if pool.get("WAN") else f"{pool.get('Datacenter', '')} (LAN)"
    if pool.get("Segment"):
        name += f" [{pool['Segment']}]"
    lines = [f"\n{name}:"]
    lines += [f"  ===> {member}: {message}" for member, message in sorted((pool.get("Messages") or {}).items())]
    total = pool.get("NumNodes", 0)
    lines += [f"  {key} [{count}/{total}]" for key, count in sorted((pool.get(column) or {}).items())]
    return "\n".join(lines)
