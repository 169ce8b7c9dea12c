"""C{txconsul event}."""

from __future__ import annotations

from txconsul.cli.arguments import Arguments
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.go_error_messages import to_bytes
from txconsul.cli.http_flags import CLIENT_FLAGS, DATACENTER_FLAG
from txconsul.language.go.flags import STRING, Flag
from txconsul.language.regexp.matching import Allowance, Pattern
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.records.codec.apipath import api_path

FILTER_FLAGS = (
    Flag("node", STRING, "Regular expression: only agents with a matching node name."),
    Flag("service", STRING, "Regular expression: only agents with a matching service ID."),
    Flag("tag", STRING, "Regular expression: only agents whose service has a matching tag. Only with -service."),
)


def agent_filters(call: Call) -> dict[str, str]:
    """
    The values of L{FILTER_FLAGS}, which choose the agents that an event is for.

    @raise Failed: one is no regular expression, or there is a tag without a service.
    """
    filters = {flag.name: call.flags[flag.name] for flag in FILTER_FLAGS if call.flags[flag.name]}
    for name, pattern in filters.items():
        with failing(f"Failed to compile {name} filter regexp", BadRegexp):
            Pattern(pattern, Allowance())
    if "tag" in filters and "service" not in filters:
        raise Failed("Cannot provide tag filter without service filter.")
    return filters


@command(
    Flag("name", STRING, "Name of the event. Required."),
    *FILTER_FLAGS,
    *CLIENT_FLAGS,
    DATACENTER_FLAG,
    arguments=Arguments(1, too_many="Too many command line arguments.\n", status=SHOW_HELP),
)
def run(call: Call) -> int | None:
    """
    Usage: txconsul event [options] -name=NAME [payload]

      Sends a user event to all agents of a datacenter. It has a name and
      may have a payload of some hundred bytes. Watches can react to it:

          $ txconsul watch -type=event -name=deploy ./deploy
          $ txconsul event -name=deploy -service=web v1.2
    """
    if not call.flags["name"]:
        call.print_error("Event name must be specified\n")
        return SHOW_HELP
    filters = agent_filters(call)
    client = call.client()
    client.call("GET", "/v1/agent/self", error_prefix="Error querying Consul agent").read()
    payload = to_bytes(call.rest[0]) if call.rest else b""
    event = client.call(
        "PUT", api_path("/v1/event/fire", call.flags["name"]), filters, body=payload, error_prefix="Error firing event"
    ).fields()
    call.print(f"Event ID: {event.get('ID', '')}")
    return None
