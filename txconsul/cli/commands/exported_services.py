"""C{txconsul services export}, C{exported-services} and C{imported-services}: what peered clusters share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, TENANCY_FLAGS
from txconsul.cli.tables import table
from txconsul.language.go.flags import STRING, Flag
from txconsul.records.codec.apipath import api_path
lazy from txconsul.errors import RequestRefused
lazy from txconsul.records.codec.json import from_json, to_json
lazy from txconsul.records.config_entry.exported_services import ImportedService, ResolvedExportedService
lazy from txconsul.records.filter import filter_for

_KIND = "exported-services"


@command(
    Flag("name", STRING, "Name of the service. Required."),
    Flag("consumer-peers", STRING, "Peers to export the service to, separated by commas. Required."),
    Flag(
        "consumer-partitions",
        STRING,
        "Admin partitions to export the service to, separated by commas. Only Consul Enterprise has partitions.",
    ),
    *CLIENT_FLAGS,
    *TENANCY_FLAGS,
)
def export(call: Call) -> None:
    """
    Usage: txconsul services export [options] -name=NAME -consumer-peers=PEERS

      Exports a service to peered clusters: adds them to the service's consumers in
      the configuration entry "exported-services".

          $ txconsul services export -name=web -consumer-peers=east,west
    """
    name = call.required_flag("name", "Missing the required -name flag")
    if not call.flags["consumer-peers"] and not call.flags["consumer-partitions"]:
        raise Failed("Missing the required -consumer-peers or -consumer-partitions flag")
    peers = _split_names(call.flags["consumer-peers"], "peer")
    partitions = _split_names(call.flags["consumer-partitions"], "partition")
    client = call.client("Error connect to Consul agent: ")
    entry = _read_entry(client, call.flags["partition"] or "default")
    new_consumers = [{"Peer": peer} for peer in peers] + [{"Partition": partition} for partition in partitions]
    _add_consumers(entry, name, call.flags["namespace"] or "", new_consumers)
    _write_entry(client, entry)
    consumers = [f"cluster peers {go_quoted(call.flags['consumer-peers'])}"] if peers else []
    if partitions:
        consumers.append(f"{'to ' if peers else ''}partitions {go_quoted(call.flags['consumer-partitions'])}")
    call.print(f"Successfully exported service {go_quoted(name)} to {' and '.join(consumers)}")


def _split_names(text: str, what: str) -> list[str]:
    names = text.split(",") if text else []
    if not all(names):
        raise Failed(f'Invalid {what} ""')
    return names


def _read_entry(client: APIClient, name: str) -> dict[str, object]:
    """The current exported-services entry, or an empty one if there is none."""
    try:
        return client.call("GET", api_path("/v1/config", _KIND, name)).fields()
    except ApiError as error:
        if isinstance(error, StatusError) and error.status == 404 and "Config entry not found" in str(error):
            return {"Kind": _KIND, "Name": name}
        raise Failed(f"Error reading config entry {_KIND}/default: {error}") from None


def _add_consumers(entry: dict[str, Any], name: str, namespace: str, new: list[dict[str, str]]) -> None:
    services = entry["Services"] = list(entry.get("Services") or ())
    matches = [
        service for service in services if service.get("Name") == name and (service.get("Namespace") or "") == namespace
    ]
    if not matches:
        matches = [{"Name": name, **({"Namespace": namespace} if namespace else {})}]
        services += matches
    for service in matches:
        consumers = service["Consumers"] = list(service.get("Consumers") or ())
        for consumer in new:
            key, value = next(iter(consumer.items()))
            if not any(consumer.get(key) == value for consumer in consumers):
                consumers.append(consumer)


def _write_entry(client: APIClient, entry: Mapping[str, object]) -> None:
    params = {"cas": str(entry.get("ModifyIndex", 0))}
    written = client.call("PUT", "/v1/config", params, body=entry, error_prefix="Error writing config entry").json()
    if written is not True:
        raise Failed("Config entry was changed during update. Please try again")


_LIST_FLAGS = (
    Flag("filter", STRING, "Filter expression."),
    FORMAT_FLAG,
    *CLIENT_FLAGS,
    *SERVER_FLAGS,
    *(flag for flag in TENANCY_FLAGS if flag.name == "partition"),
)


@command(*_LIST_FLAGS)
def list_(call: Call) -> None:
    """
    Usage: txconsul services exported-services [options]

      Lists the exported services and the peered clusters that may use them. An
      export of "*" is listed as the single services.

          $ txconsul services exported-services
          $ txconsul services exported-services -filter='"east" in Consumers.Peers'
    """
    _list(call, "exported", "Consumer Peers", lambda row: ", ".join((row.get("Consumers") or {}).get("Peers") or ()))


@command(*_LIST_FLAGS)
def list_imported(call: Call) -> None:
    """
    Usage: txconsul services imported-services [options]

      Lists the services that peered clusters export to this one.

          $ txconsul services imported-services -filter='SourcePeer == "east"'
    """
    _list(call, "imported", "Source Peer", lambda row: row.get("SourcePeer", ""))


def _list(call: Call, what: str, heading: str, peers: Callable[[dict[str, Any]], str]) -> None:
    """Print the C{exported} or C{imported} services, as C{what} says. C{peers} returns a row's second column."""
    wants_json = call.wants_json("Invalid format, valid formats are {pretty|json}")
    client = call.client("Error connect to Consul agent: ")
    services = client.call("GET", f"/v1/{what}-services", error_prefix=f"Error reading {what} services").objects()
    if call.flags["filter"]:
        services = _apply_filter(services, call.flags["filter"], what)
    if wants_json:
        call.print_json(services)
    elif not services:
        call.print(f"No {what} services found")
    else:
        call.print(table([("Service", heading), *((str(row.get("Service")), peers(row)) for row in services)]))


def _apply_filter(services: list[dict[str, object]], expression: str, what: str) -> list[dict[str, object]]:
    record = ImportedService if what == "imported" else ResolvedExportedService
    with failing("Error while creating filter", RequestRefused):
        entry_filter = filter_for(expression, record)
    return [to_json(record)(row) for row in entry_filter.select([from_json(record, item) for item in services])]
