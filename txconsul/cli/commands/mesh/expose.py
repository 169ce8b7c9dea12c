"""C{txconsul connect expose}: make a service reachable through an ingress gateway."""

from __future__ import annotations

from typing import Any

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.language.go.flags import INT, LIST, STRING, Flag
from txconsul.records.codec.apipath import api_path


@command(
    Flag("ingress-gateway", STRING, "`name` of the ingress gateway. Required."),
    Flag("service", STRING, "`name` of the service. Required."),
    Flag("port", INT, "`port` of the gateway's listener. Required."),
    Flag("protocol", STRING, "`protocol` of the listener, which must be that of the service.", default="tcp"),
    Flag("host", LIST, "Host `name` of the requests for this service, for HTTP listeners. May be repeated."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    repeats_errors=True,
    error_prefix="Failed to parse args: ",
)
def run(call: Call) -> None:
    """
    Usage: txconsul connect expose [options]

      Adds a service to a listener in the config entry of an ingress gateway, and
      allows the gateway to connect to it. The token needs mesh:write, service:read
      for the gateway, and intentions:write for the service.

          $ txconsul connect expose -ingress-gateway=in -service=db -port=5432
    """
    service = call.required_flag("service", "A service name must be given via the -service flag.")
    service = _plain_name(service, "Invalid service name")
    missing = "An ingress gateway service must be given via the -ingress-gateway flag."
    gateway = _plain_name(call.required_flag("ingress-gateway", missing), "Invalid ingress gateway name")
    if not call.flags["port"]:
        raise Failed("A port must be provided via the -port flag.")
    client = call.client("Error initializing client: ")
    _update_entry(call, client, gateway, service)
    _allow(call, client, gateway, service)


def _plain_name(name: str, error_prefix: str) -> str:
    """A service's name without the prefix C{default/} or C{default/default/}."""
    *prefixes, plain = name.split("/")
    if len(prefixes) > 2 or not plain:
        raise Failed(f"{error_prefix}: expected NAME, NAMESPACE/NAME or PARTITION/NAMESPACE/NAME")
    if any(prefix.lower() not in ("", "default") for prefix in prefixes):
        raise Failed(f"{error_prefix}: only Consul Enterprise has namespaces and partitions")
    return plain


def _update_entry(call: Call, client: APIClient, gateway: str, service: str) -> None:
    path = api_path("/v1/config/ingress-gateway", gateway)
    error_prefix = "Error fetching existing ingress gateway configuration"
    response = client.call("GET", path, allowed=(200, 404), error_prefix=error_prefix)
    entry: dict[str, Any] = {"Kind": "ingress-gateway", "Name": gateway}
    if response.status == 200:
        entry = response.fields()
    port, protocol = call.flags["port"], call.flags["protocol"].lower()
    listener = _find_or_add(entry, "Listeners", "Port", port)
    if listener.setdefault("Protocol", protocol) != protocol:
        conflict = go_quoted(listener["Protocol"])
        raise Failed(f"Listener on port {port} already configured with conflicting protocol {conflict}")
    if any(listed["Name"] == service for listed in listener.get("Services") or ()):
        call.print(f"Updating service definition for {go_quoted(service)} on listener with port {port}")
    _find_or_add(listener, "Services", "Name", service)["Hosts"] = call.flags["host"] or None
    cas = {"cas": str(entry.get("ModifyIndex", 0))}
    if not client.call("PUT", "/v1/config", cas, body=entry, error_prefix="Error writing ingress config entry").json():
        raise Failed("Ingress config entry was changed while attempting to update, please try again.")
    call.print(f"Successfully updated config entry for ingress service {go_quoted(gateway)}")


def _find_or_add(holder: dict[str, Any], field: str, key: str, value: object) -> dict[str, Any]:
    """The item of a list with this value for a key. If there is none, it is added."""
    items: list[dict[str, Any]] = holder.get(field) or []
    holder[field] = items
    for item in items:
        if item.get(key) == value:
            return item
    items.append({key: value})
    return items[-1]


def _allow(call: Call, client: APIClient, gateway: str, service: str) -> None:
    """Allow the gateway to reach the service. Keep an intention with permissions: a plain one would allow all."""
    path, params = "/v1/connect/intentions/exact", {"source": gateway, "destination": service}
    pair = f"{go_quoted(gateway)} -> {go_quoted(service)}"
    response = client.call("GET", path, params, allowed=(200, 404), error_prefix="Error looking up existing intention")
    existing = response.fields() if response.status == 200 else {}
    if existing.get("Action") == "allow" or existing.get("Permissions"):
        call.print(f"Intention already exists for {pair}")
        return
    intention = {"SourceType": "consul", "Action": "allow"}
    client.call("PUT", path, params, body=intention, error_prefix="Error upserting intention")
    call.print(f"Successfully set up intention for {pair}")
