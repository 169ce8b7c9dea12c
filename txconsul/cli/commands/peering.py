"""C{txconsul peering}."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.format import go_time
from txconsul.cli.http_flags import CLIENT_FLAGS, PARTITION_FLAG
from txconsul.cli.tables import table
from txconsul.language.go.flags import KEY_VALUES, STRING, Flag
from txconsul.records.codec.apipath import api_path

_PATH = "/v1/peering"
#: The start of messages about wrong settings; C{establish} and C{delete} have another one in Consul too.
_CONNECTING = "Error connect to Consul agent: "
_NAME = Flag("name", STRING, "Name of the other cluster in this one. Required.")
_META = Flag("meta", KEY_VALUES, "Metadata of the peering, as key=value. May be repeated.")
#: A peering belongs to the agent's datacenter, so there is no -datacenter and no -stale.
_AGENT_FLAGS = (*CLIENT_FLAGS, PARTITION_FLAG)


def _peer_name(call: Call) -> str:
    """
    The value of C{-name}.

    @raise Failed: it is missing.
    """
    return call.required_flag("name", "Missing the required -name flag")


def _wants_json(call: Call) -> bool:
    """
    Whether C{-format} is json.

    @raise Failed: it is not a format.
    """
    return call.wants_json("Invalid format, valid formats are {json|pretty}")


def _as_json(value: object) -> str:
    """JSON in one line."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def _request_body(call: Call, **fields: object) -> dict[str, object]:
    """The body of a request for a new peering, from flags and other fields. Empty values are left out."""
    flags = call.flags
    body = {"PeerName": flags["name"], "Partition": flags["partition"], "Meta": flags["meta"], **fields}
    return {name: value for name, value in body.items() if value}


def _read_peering(call: Call, name: str) -> dict[str, object]:
    """
    The peering with a name.

    @raise Failed: there is none, or the request fails.
    """
    client = call.client(_CONNECTING)
    response = client.call("GET", api_path(_PATH, name), allowed=(200, 404), error_prefix="Error reading peering")
    if response.status == 200:
        return response.fields()
    raise Failed(f"No peering with name {name} found.")


def _services(peering: dict[str, Any], direction: str) -> list[str]:
    """
    The names of a peering's services.

    @param direction: C{Imported} or C{Exported}.
    """
    return list((peering.get("StreamStatus") or {}).get(f"{direction}Services") or ())


@command(FORMAT_FLAG, *_AGENT_FLAGS)
def list_(call: Call) -> None:
    """
    Usage: txconsul peering list [options]

      Lists the peerings with their state, and the numbers of services that are
      imported from the peer and exported to it.

          $ txconsul peering list
    """
    as_json = _wants_json(call)
    client = call.client(_CONNECTING)
    peerings = client.call("GET", "/v1/peerings", error_prefix="Error listing peerings").objects()
    peerings.sort(key=lambda peering: str(peering.get("Name")))
    if as_json:
        call.print(_as_json(peerings))
        return
    if not peerings:
        call.print("There are no peering connections.")
        return
    rows = [
        (
            str(peering.get("Name")),
            str(peering.get("State")),
            str(len(_services(peering, "Imported"))),
            str(len(_services(peering, "Exported"))),
            ",".join(f"{key}={value}" for key, value in sorted((peering.get("Meta") or {}).items())),
        )
        for peering in peerings
    ]
    call.print(table([("Name", "State", "Imported Svcs", "Exported Svcs", "Meta"), *rows]))


@command(_NAME, FORMAT_FLAG, *_AGENT_FLAGS)
def read(call: Call) -> None:
    """
    Usage: txconsul peering read [options] -name=NAME

      Shows a peering: its state, the addresses of the peer's servers, and when data
      was last sent and received.

          $ txconsul peering read -name=east
    """
    name, as_json = _peer_name(call), _wants_json(call)
    peering = _read_peering(call, name)
    call.print(_as_json(peering) if as_json else "".join(f"{line}\n" for line in _peering_lines(peering)))


def _peering_lines(peering: dict[str, Any]) -> Iterator[str]:
    yield f"Name:         {peering.get('Name')}"
    yield f"ID:           {peering.get('ID')}"
    if peering.get("Partition"):
        yield f"Partition:    {peering['Partition']}"
    if peering.get("DeletedAt"):
        yield f"DeletedAt:    {_to_the_second(peering['DeletedAt'])}"
    yield f"State:        {peering.get('State')}"
    if peering.get("Meta"):
        yield "Meta:"
        yield from (f"    {key}={value}" for key, value in sorted(peering["Meta"].items()))
    yield ""
    yield f"Peer ID:               {peering.get('PeerID') or ''}"
    yield f"Peer Server Name:      {peering.get('PeerServerName') or ''}"
    yield f"Peer CA Pems:          {len(peering.get('PeerCAPems') or ())}"
    addresses = peering.get("PeerServerAddresses") or ()
    if addresses:
        yield "Peer Server Addresses:"
    # in one line, and without an empty line after it, as in Consul
    yield "".join(f"    {address}" for address in addresses)
    for direction in ("Imported", "Exported"):
        yield f"{direction} Services: {len(_services(peering, direction))}"
    yield ""
    status = peering.get("StreamStatus") or {}
    for what in ("Heartbeat", "Send", "Receive"):
        time = status.get(f"Last{what}")
        yield f"{f'Last {what}:':<19}{go_time(time) if time else '<nil>'}"
    yield ""
    yield f"Create Index: {peering.get('CreateIndex')}"
    yield f"Modify Index: {peering.get('ModifyIndex')}"


def _to_the_second(time: str) -> str:
    """
    A time of the API without fractions of a second.

    >>> _to_the_second("2026-01-02T03:04:05.5Z")
    '2026-01-02T03:04:05Z'
    """
    return re.sub(r"\.\d+", "", time)


@command(
    _NAME,
    _META,
    Flag(
        "server-external-addresses",
        STRING,
        "Addresses of the servers for the other cluster, instead of their own: HOST:PORT, separated by commas.",
    ),
    FORMAT_FLAG,
    *_AGENT_FLAGS,
)
def generate_token(call: Call) -> None:
    """
    Usage: txconsul peering generate-token [options] -name=NAME

      Makes a token that another cluster needs to become a peer of this one. It
      can be used once. A new token for the same name replaces an unused one; an
      established peering goes on.

          $ txconsul peering generate-token -name=east

      If the other cluster reaches the servers at other addresses than their own:

          $ txconsul peering generate-token -name=east \\
                -server-external-addresses=consul.example.com:8503
    """
    name, as_json = _peer_name(call), _wants_json(call)
    addresses = call.flags["server-external-addresses"]
    body = _request_body(call, ServerExternalAddresses=addresses.split(",") if addresses else None)
    client = call.client(_CONNECTING)
    token = client.call(
        "POST", f"{_PATH}/token", body=body, error_prefix=f"Error generating peering token for {name}"
    ).fields()
    call.print(_as_json(token) if as_json else str(token.get("PeeringToken") or ""))


@command(
    _NAME,
    Flag("peering-token", STRING, 'Token from "peering generate-token" in the other cluster. Required.'),
    _META,
    *_AGENT_FLAGS,
)
def establish(call: Call) -> None:
    """
    Usage: txconsul peering establish [options] -name=NAME -peering-token=TOKEN

      Makes this cluster a peer of the cluster that made the token. -name is that
      cluster's name in this one.

          $ txconsul peering establish -name=west -peering-token=TOKEN
    """
    name = _peer_name(call)
    token = call.required_flag("peering-token", "Missing the required -peering-token flag")
    client = call.client()
    error_prefix = f"Error establishing peering for {name}"
    client.call("POST", f"{_PATH}/establish", body=_request_body(call, PeeringToken=token), error_prefix=error_prefix)
    call.print(f"Successfully established peering connection with {name}")


@command(_NAME, *_AGENT_FLAGS)
def delete(call: Call) -> None:
    """
    Usage: txconsul peering delete [options] -name=NAME

      Deletes a peering. The data from the peer is removed in the background; until
      then the peering's state is DELETING. It is no error if there is none.

          $ txconsul peering delete -name=east
    """
    name = _peer_name(call)
    client = call.client()
    client.call("DELETE", api_path(_PATH, name), error_prefix=f"Error deleting peering for {name}")
    call.print(f"Successfully submitted peering connection, {name}, for deletion")


@command(_NAME, FORMAT_FLAG, *_AGENT_FLAGS)
def exported_services(call: Call) -> None:
    """
    Usage: txconsul peering exported-services [options] -name=NAME

      Lists the services that are exported to a peer.

          $ txconsul peering exported-services -name=east
    """
    name, as_json = _peer_name(call), _wants_json(call)
    exported = _services(_read_peering(call, name), "Exported")
    call.print(
        _as_json([{"ID": service} for service in exported]) if as_json else table([service] for service in exported)
    )
