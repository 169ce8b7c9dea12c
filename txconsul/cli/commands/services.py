"""
C{txconsul services register} and C{deregister}.

Addresses of services are checked before the request. A name may be anything, but what looks like an IP address must be
one: C{10.0.0.1.7} and C{1..2} are typing errors.
"""

from __future__ import annotations

lazy from msgspec.structs import replace

from txconsul.cli.argument_bytes import require_utf8
from txconsul.cli.arguments import MANY
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import AGENT_ONLY_FLAGS, CLIENT_FLAGS, TENANCY_FLAGS
from txconsul.language.go.flags import BOOL, INT, KEY_VALUES, LIST, STRING, Flag
from txconsul.language.go.strconv import atoi
from txconsul.language.host_port import split_host_port
from txconsul.language.ip_addresses import parse_ip
from txconsul.records.codec.apipath import api_path
lazy from txconsul.configuration import ConfigurationError, load
lazy from txconsul.configuration.definitions.conversion import from_configuration
lazy from txconsul.configuration.flags import AgentFlags
lazy from txconsul.records.catalog.services import CheckType, ServiceDefinition
lazy from txconsul.records.catalog.sidecar_warning import NO_ALIAS
lazy from txconsul.records.codec.json import encode, to_json


def host_and_port(text: str) -> tuple[str, int]:
    """
    As L{split_host_port}, with the port as a number.

    @raise ValueError: it is not a number.
    """
    host, port = split_host_port(text)
    return host, atoi(port)


def check_address(address: str, *, port_allowed: bool = False) -> None:
    """
    Check a service's address. An empty one is valid, and means the node's.

    @raise ValueError: it is invalid; the message says why.
    """
    if not address:
        return
    try:
        host, port = split_host_port(address)
    except ValueError:
        host, port = address, ""
    if "%" in host or not parse_ip(host):
        if _looks_like_ip(host):
            raise ValueError(f"malformed IP address: {host}")
        if not host.strip():
            raise ValueError("address cannot be empty")
    if port and not port_allowed:
        raise ValueError("address should not contain port")


def _looks_like_ip(text: str) -> bool:
    if ".." in text or ":::" in text or text.count("::") > 1 or text.count(":") > 7:
        return True
    parts = text.split(".")
    return len(parts) > 4 and sum(part.isascii() and part.isdigit() for part in parts) > 2


_EXPAND_FLAG = Flag("config-expand", BOOL, "Replace ${env:NAME} and ${file:PATH} in the values of the files.")
_SERVICE_FLAGS = (
    Flag("address", STRING, "Address of the service. Without it, the node's."),
    Flag("id", STRING, "ID of the service, unique at the agent. Without it, the name."),
    Flag("kind", STRING, "Kind of the service, such as connect-proxy."),
    Flag("meta", KEY_VALUES, "Metadata of the service, `key=value`. May be repeated."),
    Flag("name", STRING, "Name of the service."),
    Flag("port", INT, "Port of the service."),
    Flag("socket", STRING, "Path of a Unix socket, instead of address and port."),
    Flag("tag", LIST, "Tag of the service. May be repeated."),
    Flag("tagged-address", KEY_VALUES, "A further address, `name=address:port`. May be repeated."),
)


@command(_EXPAND_FLAG, *_SERVICE_FLAGS, *CLIENT_FLAGS, *AGENT_ONLY_FLAGS, *TENANCY_FLAGS, arguments=MANY)
def register(call: Call) -> None:
    """
    Usage: txconsul services register [options] [FILE...]

      Registers services with an agent: those that configuration files (HCL or
      JSON) define, or one from flags, but not both.

          $ txconsul services register web.json
          $ txconsul services register -name=web -port=8080 -tag=v1

      The services stay registered, also over restarts of the agent, until
      "txconsul services deregister".
    """
    flag_service = _service_of_flags(call)
    require_utf8(flag_service)
    if not call.rest and not flag_service["Name"]:
        raise Failed("Service registration requires at least one argument or flags.")
    if call.rest and flag_service["Name"]:
        raise Failed("Service registration requires arguments or -id, not both.")
    if call.rest and (conflicting := [f"-{flag.name}" for flag in _SERVICE_FLAGS if call.flags[flag.name]]):
        raise Failed(f"Service registration requires arguments or {', '.join(conflicting)}, not both.")
    services = _services_of_files(call) if call.rest else [flag_service]
    if not services:
        call.print_error(f"No service is defined in {', '.join(call.rest)}")
    client = call.client()
    for service in services:
        name = str(service["Name"])
        error_prefix = f"Error registering service {go_quoted(name)}"
        client.call("PUT", "/v1/agent/service/register", body=encode(service), error_prefix=error_prefix)
        call.print(f"Registered service: {name}")


def _service_of_flags(call: Call) -> dict[str, object]:
    """The service that flags describe, as the API takes it."""
    flags = call.flags
    with failing("Invalid Service address when using CLI flags. Use -port flag instead", ValueError):
        check_address(flags["address"])
    service: dict[str, object] = {
        "Kind": flags["kind"],
        "ID": flags["id"],
        "Name": flags["name"],
        "Address": flags["address"],
        "Port": flags["port"],
        "SocketPath": flags["socket"],
        "Tags": flags["tag"],
        "Meta": flags["meta"],
        "TaggedAddresses": {name: _tagged_address(name, text) for name, text in flags["tagged-address"].items()},
    }
    return {key: value for key, value in service.items() if value or key == "Name"}


def _tagged_address(name: str, text: str) -> dict[str, object]:
    with failing("Invalid Tagged address", ValueError):
        host, port = host_and_port(text)
    with failing(f"Invalid Tagged address for tagged address '{name}'", ValueError):
        check_address(host, port_allowed=True)
    return {"Address": host, "Port": port}


def _services_of_files(call: Call) -> list[dict[str, object]]:
    """The services that files define, as the API takes them."""
    definitions = []
    for definition in _definitions_of_files(call):
        name = definition.name
        with failing(f"Invalid Service address for service '{name}'. Use port field instead", ValueError):
            check_address(definition.address)
        for tag, address in (definition.tagged_addresses or {}).items():
            with failing(f"Invalid Tagged address for tagged address '{tag}' in service '{name}'", ValueError):
                check_address(address.address, port_allowed=True)
        # the token of a definition is for an agent that reads the file itself
        fields = to_json(ServiceDefinition)(replace(definition, token=""))
        if definition.check == CheckType():
            del fields["Check"]
        definitions.append(fields)
    return definitions


@command(
    _EXPAND_FLAG,
    Flag("id", STRING, "ID of the service, instead of files."),
    *CLIENT_FLAGS,
    *AGENT_ONLY_FLAGS,
    *TENANCY_FLAGS,
    arguments=MANY,
)
def deregister(call: Call) -> None:
    """
    Usage: txconsul services deregister [options] [FILE...]

      Deregisters services from an agent: those that configuration files define, or
      one by its ID.

          $ txconsul services deregister web.json db.json
          $ txconsul services deregister -id=web
    """
    id = call.flags["id"]
    if not call.rest and not id:
        raise Failed("Service deregistration requires at least one argument or -id.")
    if call.rest and id:
        raise Failed("Service deregistration requires arguments or -id, not both.")
    services = _ids_of_files(call) if call.rest else [(id, "")]
    client = call.client()
    for service, name in services:
        error_prefix = f"Error deregistering service {go_quoted(name)}"
        client.call("PUT", api_path("/v1/agent/service/deregister", service), error_prefix=error_prefix)
        call.print(f"Deregistered service: {service}")


def _ids_of_files(call: Call) -> list[tuple[str, str]]:
    """IDs and names of the services that files define."""
    return [
        (definition.id or definition.name, definition.name)
        for definition in _definitions_of_files(call)
        if definition.id or definition.name
    ]


#: Keys that a file may have by mistake outside of a service block.
_SERVICE_KEYS = frozenset(["name", "id", "port", "address", "tags", "check", "checks", "meta"])


def _definitions_of_files(call: Call) -> list[ServiceDefinition]:
    """
    The services that the files among the arguments define. Their other settings are checked and ignored.

    @raise Failed: a file cannot be read, or is no configuration.
    """
    try:
        configuration = load(
            AgentFlags(dev=True, config_files=tuple(call.rest), config_expand=call.flags["config-expand"])
        )
    except ConfigurationError as error:
        hint = "\nA service is defined as: service { name = ... }" if error.key.lower() in _SERVICE_KEYS else ""
        raise Failed(f"Error: {str(error).rstrip()}{hint}") from None
    for warning in configuration.warnings:
        if not warning.startswith(NO_ALIAS):  # the agent's response has it too
            call.print_error(warning)
    return [from_configuration(ServiceDefinition, service) for service in configuration.services]
