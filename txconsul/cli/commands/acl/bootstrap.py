"""C{txconsul acl bootstrap} and C{acl set-agent-token}."""

from __future__ import annotations

from txconsul.acl.recovery_token import shared_secret_warning
from txconsul.cli.api_client import ApiError
from txconsul.cli.arguments import Arguments
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.acl.format import show, token_lines
from txconsul.cli.commands.acl.object_requests import call_api
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import AGENT_ONLY_FLAGS, CLIENT_FLAGS, HTTP_WRITE_FLAGS, TENANCY_FLAGS
from txconsul.cli.input_data import load_text, read_text, text_from
from txconsul.net.os_errors import file_error, system_error
from txconsul.records.codec.apipath import api_path
from txconsul.system.files import read_whole


def _read_secret(call: Call, name: str) -> str:
    error_prefix = "Error reading provided token"
    try:
        text = text_from(read_whole(call.stdin), "standard input") if name == "-" else read_text(name)
        return text.strip()
    except OSError as error:
        reason = f"Failed to read stdin: {system_error(error)}" if name == "-" else file_error(error, name)
        raise Failed(f"{error_prefix}: Failed to read file: {reason}") from None


@command(FORMAT_FLAG, *HTTP_WRITE_FLAGS, arguments=1)
def bootstrap(call: Call) -> None:
    """
    Usage: txconsul acl bootstrap [options] [SECRET_FILE]

      Creates the first token, which has all rights. This is possible once.

          $ txconsul acl bootstrap

      SECRET_FILE is a file with a UUID as the token's secret, or - for standard
      input. By default the secret is random.
    """
    call.wants_json()  # an unknown format must not cost the only token
    secret = _read_secret(call, call.rest[0]) if call.rest else ""
    fields = {"BootstrapSecret": secret} if secret else None
    token = call_api(call.client(), "PUT", "/v1/acl/bootstrap", "Failed ACL bootstrapping", fields)
    show(call, {name: value for name, value in token.items() if name != "ID"}, token_lines)


_TYPES = ("agent", "default", "dns", "recovery", "replication", "config_file_service_registration")


@command(*CLIENT_FLAGS, *AGENT_ONLY_FLAGS, *TENANCY_FLAGS, arguments=Arguments(2, has_secret=True))
def set_agent_token(call: Call) -> None:
    """
    Usage: txconsul acl set-agent-token [options] TYPE TOKEN

      Sets a token that the agent itself uses. TYPE is one of

          agent        to register its node
          default      for requests without a token
          dns          for DNS queries
          recovery     for operators, while no server can check a token
          replication  for servers, to copy ACLs from the primary datacenter
          config_file_service_registration  for services of configuration files

      TOKEN may be @ and the name of a file with it, or - for standard input.
    """
    arguments = call.rest
    if not arguments:
        raise Failed("Error! Missing TYPE and TOKEN arguments")
    if len(arguments) == 1:
        raise Failed("Error! Missing TOKEN argument" if arguments[0] in _TYPES else "Error! MISSING TYPE argument")
    kind, secret = arguments[0], load_text(arguments[1], call.stdin).strip()
    client = call.client("Error connecting to Consul Agent: ")
    if kind not in _TYPES:
        raise Failed("Unknown token type")
    error_prefix = f"Failed to set ACL token {go_quoted(kind)}"
    path = api_path("/v1/agent/token", "agent_recovery" if kind == "recovery" else kind)
    is_shared = kind == "recovery" and secret and _is_token_of_cluster(call, secret)  # afterwards, the agent hides it
    client.call("PUT", path, body={"Token": secret}, error_prefix=error_prefix).read()
    if is_shared:
        call.print_error("Warning: " + shared_secret_warning("a token of the cluster"))
    call.print(f"ACL token {go_quoted(kind)} set successfully")


def _is_token_of_cluster(call: Call, secret: str) -> bool:
    """Return whether a server confirms that a token has this secret."""
    try:
        client = call.connect(call.settings()._replace(token=secret, token_file="", params=()))
        return bool(client.call("GET", "/v1/acl/token/self", {"stale": ""}).fields().get("AccessorID"))
    except ApiError:
        return False
