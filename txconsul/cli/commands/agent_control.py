"""Commands for a running agent: C{txconsul info}, C{monitor}, C{maint}, C{reload} and C{leave}."""

from __future__ import annotations

from typing import Any

from txconsul.cli.api_client import APIClient, ApiError, APIResponse
from txconsul.cli.arguments import TOLERANT, Arguments
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.cli.interrupts import Interrupted, interruptible
from txconsul.language.go.flags import BOOL, STRING, Flag
from txconsul.records.codec.apipath import api_path
from txconsul.system.process.lazy_imports import resolve_lazy_imports


@command(FORMAT_FLAG, *CLIENT_FLAGS)
def info(call: Call) -> None:
    """
    Usage: txconsul info [options]

      Shows an agent's counters and states, to find faults: build, Raft, Serf,
      runtime.
    """
    client = call.client()
    response = client.call("GET", "/v1/agent/self", error_prefix="Error querying agent").json()
    stats: object = response.get("Stats") if isinstance(response, dict) else None
    if not isinstance(stats, dict):
        raise Failed("Agent response did not contain 'Stats' key")
    if call.wants_json():
        call.print_json(stats)
        return
    for name, values in sorted(stats.items()):
        call.print(f"{name}:")
        if not isinstance(values, dict):
            raise Failed(f"Got invalid subkey in stats: {values}")
        for key, value in sorted(values.items()):
            call.print(f"\t{key} = {value}")


_MONITOR_ENDED = "\nRemote side ended the monitor! The agent has exited, or the token may no longer read its log."


@command(
    Flag("log-level", STRING, "The lowest level to show: trace, debug, info, warn or error.", default="INFO"),
    Flag("log-json", BOOL, "Show each message as JSON."),
    *CLIENT_FLAGS,
)
def monitor(call: Call) -> int:
    """
    Usage: txconsul monitor [options]

      Shows an agent's log from now on, until a signal. The level may be lower
      than that of the agent's own log.

          $ txconsul monitor -log-level=debug
    """
    client = call.client()
    as_json = call.flags["log-json"]
    params = {"loglevel": call.flags["log-level"]} if call.flags["log-level"] else {}
    if as_json:
        params["logjson"] = "true"
    resolve_lazy_imports()
    with interruptible():
        try:
            _show_log(call, client.call("GET", "/v1/agent/monitor", params))
        except Interrupted:
            return 0
        except ApiError as error:
            raise Failed(f"Error starting {'JSON ' if as_json else ''}monitor: {error}") from None
        call.print(_MONITOR_ENDED)
        return 1


def _show_log(call: Call, response: APIResponse) -> None:
    """Print the agent's log stream as it arrives, in whole lines."""
    partial_line = b""
    try:
        for piece in response.pieces():
            lines, newline, partial_line = (partial_line + piece).rpartition(b"\n")
            if newline:
                call.print(lines, raw=call.flags["log-json"])
    except ApiError:
        pass  # the agent stopped, or the connection broke
    if partial_line:
        call.print(partial_line, raw=call.flags["log-json"])


_NODE = "_node_maintenance"
_SERVICE = "_service_maintenance:"


def _refuse_service_name(call: Call) -> None:
    """
    Refuse a service's name directly behind C{-enable} or C{-disable}, since the whole node would be switched instead.
    If the services cannot be read, the warning about the word must do.

    @raise Failed: it is the name or the ID of a service, other than that of C{-service}.
    """
    word, flag = call.rest[0], call.line.flag_before
    if flag is None or flag.name not in ("enable", "disable"):
        return
    try:
        services: dict[str, Any] = call.client().call("GET", "/v1/agent/services").fields()
    except ApiError:
        return
    matching_ids = [id for id, service in services.items() if word.lower() in (id.lower(), service["Service"].lower())]
    if matching_ids and call.flags["service"] not in matching_ids:
        ids = [word] if word in matching_ids else sorted(matching_ids)
        other_instances_hint = f"\nThe other instances are: {', '.join(ids[1:])}" if ids[1:] else ""
        problem = f"{go_quoted(word)} is a service, which needs the flag -service with its ID."
        raise Failed(call.line.advice(problem, f"-service={ids[0]}") + other_instances_hint)


@command(
    Flag("enable", BOOL, "Switch maintenance mode on."),
    Flag("disable", BOOL, "Switch maintenance mode off."),
    Flag("reason", STRING, "Text for the check that marks the maintenance. Only with -enable."),
    Flag("service", STRING, "ID of a service, instead of the whole node."),
    FORMAT_FLAG,
    *CLIENT_FLAGS,
    arguments=TOLERANT._replace(loose_flag="service"),
    check_surplus=_refuse_service_name,
)
def maint(call: Call) -> None:
    """
    Usage: txconsul maint [options]

      Switches maintenance mode of the agent's node, or of one of its services.
      Maintenance mode is an extra critical check, so that DNS and health queries
      leave the node or service out. It lasts until -disable, also over restarts.

          $ txconsul maint -enable -reason="new disk"
          $ txconsul maint -disable
          $ txconsul maint -enable -service=web-1

      Without -enable or -disable it lists what is in maintenance mode, and why.
    """
    enable, disable = call.flags["enable"], call.flags["disable"]
    service, reason = call.flags["service"], call.flags["reason"]
    if enable and disable:
        raise Failed("Only one of -enable or -disable may be provided")
    if reason and not enable:
        raise Failed("Reason may only be provided with -enable")
    if service and not enable and not disable:
        raise Failed("Service requires either -enable or -disable")
    if call.wants_json() and (enable or disable):
        raise Failed("-format=json can only be used without -enable and -disable")
    client = call.client()
    if not enable and not disable:
        _show_maintenance(call, client)
        return
    params = {"enable": "true" if enable else "false", **({"reason": reason} if enable else {})}
    path = api_path("/v1/agent/service/maintenance", service) if service else "/v1/agent/maintenance"
    what = "service" if service else "node"
    client.call("PUT", path, params, error_prefix=f"Error {'enabling' if enable else 'disabling'} {what} maintenance")
    state = "enabled" if enable else "disabled"
    call.print(f"{what.capitalize()} maintenance is now {state}" + (f" for {go_quoted(service)}" if service else ""))


def _show_maintenance(call: Call, client: APIClient) -> None:
    config = client.call("GET", "/v1/agent/self", error_prefix="Error querying Consul agent").fields().get("Config")
    name = config.get("NodeName", "") if isinstance(config, dict) else ""
    checks = client.call("GET", "/v1/agent/checks", error_prefix="Error getting checks").fields()
    if call.wants_json():
        call.print_json([check for id, check in sorted(checks.items()) if id == _NODE or id.startswith(_SERVICE)])
        return
    for id, check in sorted(checks.items()):
        if id == _NODE:
            call.print(f"Node:\n  Name:   {name}\n  Reason: {check.get('Notes', '')}\n")
        elif id.startswith(_SERVICE):
            call.print(f"Service:\n  ID:     {check.get('ServiceID', '')}\n  Reason: {check.get('Notes', '')}\n")


@command(*CLIENT_FLAGS)
def reload(call: Call) -> None:
    """
    Usage: txconsul reload

      Makes the agent read its configuration files again, as SIGHUP does, and
      apply what has changed, such as services and checks. A warning names the
      changed settings that need a restart, and another says what has become of
      the tokens of "acl set-agent-token". The exit status is still 0.
    """
    response = call.client().call("PUT", "/v1/agent/reload", error_prefix="Error reloading")
    call.print("Configuration reload triggered")
    if keys := response.headers.get("x-consul-needs-restart"):
        call.print_error(f"Warning: these changed settings need a restart of the agent: {keys}")


@command(*CLIENT_FLAGS, arguments=Arguments(0, too_many="Error found unexpected args: [{words}]", status=SHOW_HELP))
def leave(call: Call) -> None:
    """
    Usage: txconsul leave [options]

      Makes the agent leave the cluster and stop. The other members do not count
      it as failed: a client's node and services are removed from the catalog, and
      a server is removed from the Raft configuration. If no leader confirms that,
      the server still stops, and the exit status is 1.
    """
    response = call.client().call("PUT", "/v1/agent/leave", error_prefix="Error leaving")
    if problem := response.headers.get("x-consul-leave-incomplete"):
        raise Failed(f"Error leaving: {problem}")
    call.print("Graceful leave complete")
