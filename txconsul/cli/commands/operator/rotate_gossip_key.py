"""C{txconsul operator rotate-gossip-key}."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.cli.interrupts import sleep
from txconsul.language.go.flags import BOOL, Flag

_PATH = "/v1/operator/keyring/rotation"
_POLL_SECONDS = 1.0
#: So many requests for the progress may fail in a row, as during an election.
_FAILURES_MAX = 30
#: While all others are done, a datacenter is asked so many more times if it has not begun, or no longer responds.
_WAITS_MAX = 90
_PHASES = {"install": "installing the new key", "use": "using the new key", "remove": "removing the old key"}
_GOES_ON = "The leaders finish the rotation without this command."

Pool = Mapping[str, Any]


@command(
    Flag("local-only", BOOL, "Rotate only the key of this datacenter's LAN pool. This needs no other datacenter."),
    Flag("detach", BOOL, "Begin the rotation, and do not wait for its end."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=0,
)
def run(call: Call) -> None:
    """
    Usage: txconsul operator rotate-gossip-key [options]

      Gives each gossip pool of a secured cluster a new key: the LAN pool of each
      datacenter, and the WAN pool. All agents install it, then use it, and then
      remove the old one. The command shows the progress; the leaders finish the
      rotation also without it.

      Agents and datacenters that are off are named. They fetch the new keys when
      they return. The token needs keyring:write.
    """
    client, local_only = call.client(), call.flags["local-only"]
    params = {"local-only": "true"} if local_only else {}
    response = client.call("PUT", _PATH, params, error_prefix="Error rotating the gossip key")
    if call.flags["detach"]:
        call.print(f"The rotation has begun. {_GOES_ON}")
        return
    rotation_status: Any = response.fields()
    rotation, origin = rotation_status["Pools"][0]["Rotation"], rotation_status["Pools"][0]["Datacenter"]
    responders = {origin}
    printed_states: dict[str, str] = {}
    extra_polls = 0
    while True:
        pools = [pool for pool in _progress(client, params) if not (local_only and pool["WAN"])]
        rotation = next((pool["Rotation"] for pool in pools if pool["WAN"] or local_only), rotation)
        for pool in pools:
            if printed_states.get(_name(pool)) != (text := _state(pool, rotation)):
                printed_states[_name(pool)] = text
                call.print(f"{_name(pool)}: {text}")
        responders |= {pool["Datacenter"] for pool in pools if not pool["Error"]}
        lagging = [pool for pool in pools if pool["Error"] or pool["Rotation"] != rotation]
        if all(pool["Phase"] == "done" for pool in pools if pool not in lagging):
            extra_polls += 1
            if extra_polls > _WAITS_MAX or responders.isdisjoint(pool["Datacenter"] for pool in lagging):
                break
        sleep(_POLL_SECONDS)
    if any(pool["Datacenter"] == origin for pool in lagging):
        raise Failed(f"Datacenter {origin} no longer responds. It goes on with the rotation when it returns.")
    _print_result(call, pools, lagging)


def _progress(client: APIClient, params: Mapping[str, str]) -> list[Pool]:
    failures = 0
    while True:
        try:
            response: Any = client.call("GET", _PATH, params).fields()
        except ApiError as error:
            failures += 1
            if failures >= _FAILURES_MAX or (isinstance(error, StatusError) and error.status < 429):
                raise Failed(f"Error reading the progress: {error}\n{_GOES_ON}") from None
            sleep(_POLL_SECONDS)
        else:
            return list(response["Pools"])


def _name(pool: Pool) -> str:
    return "WAN" if pool["WAN"] else f"{pool['Datacenter']} (LAN)"


def _state(pool: Pool, number: int) -> str:
    if pool["Error"]:
        return "does not respond"
    if pool["Rotation"] != number:
        return "has not begun"
    return f"{_PHASES.get(pool['Phase'], pool['Phase'])} [{pool['Confirmed']}/{pool['Members']}]"


def _print_result(call: Call, pools: list[Pool], missing: list[Pool]) -> None:
    call.print("The gossip keys are rotated" + (", except in:" if missing else "."))
    for pool in missing:
        reason = pool["Error"] or "it has not received the WAN's keys from the primary datacenter"
        call.print(f"  {pool['Datacenter']}: {reason}")
    if missing:
        call.print("Such a datacenter rotates its key by itself when it reaches the primary.")
    for pool in pools:
        names = [*(pool["Absent"] or ()), *(pool["Unconfirmed"] or ())]
        if names and pool not in missing:
            more = pool["NumAbsent"] + pool["Members"] - pool["Confirmed"] - len(names)
            listed = ", ".join(names) + (f" and {more} more" if more else "")
            call.print(f"{_name(pool)}: these agents fetch the new key when they reach a server: {listed}")
