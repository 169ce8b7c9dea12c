"""The gateway that C{connect envoy} runs: find its registration at the agent, or make it."""

from __future__ import annotations

import socket

from txconsul.cli.command_call import Call, Failed, failing
from txconsul.cli.commands.mesh.sidecar_registration import only_registration
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import BOOL, KEY_VALUES, STRING, Flag
from txconsul.language.host_port import join_address, split_address
lazy from txconsul.configuration.host.network_interfaces import read_interfaces
lazy from txconsul.configuration.host.sockaddr import expand

#: The values of -gateway, with the kinds of their registrations.
GATEWAYS = {name: f"{name}-gateway" for name in ("api", "ingress", "mesh", "terminating")}
#: Of an address without a port, as in Consul.
_PORT = 8443
_THIS_HOST = "127.0.0.1"
_ADDRESS_FLAGS = {"lan": "address", "wan": "wan-address"}

GATEWAY_FLAGS = (
    Flag(
        "gateway",
        STRING,
        "Run the gateway of this `kind` that is registered with the agent: api, ingress, mesh or terminating.",
    ),
    Flag("mesh-gateway", BOOL, "The old form of -gateway=mesh."),
    Flag("register", BOOL, "Register the gateway first. The flags below say how."),
    Flag("service", STRING, "Name of the registered gateway, by default its kind, such as ingress-gateway."),
    Flag(
        "address",
        STRING,
        "`address` and port of the registered gateway, also as a template such as '{{ GetPrivateIP }}:8443'. There, an "
        "ingress gateway answers /ready as soon as it has its configuration.",
    ),
    Flag("wan-address", STRING, "`address` and port of the registered gateway for other datacenters and clusters."),
    Flag(
        "bind-address",
        KEY_VALUES,
        "Another address on which Envoy listens, as `NAME=ADDRESS:PORT`, if those above belong to another machine. May "
        "be repeated.",
    ),
    Flag("expose-servers", BOOL, "Let the servers of other datacenters reach ours through this mesh gateway."),
    Flag(
        "deregister-after-critical",
        STRING,
        "How long nothing may listen at the registered address before the agent removes the gateway.",
        default="6h",
    ),
)


def gateway_id(call: Call, explicit_id: str) -> str:
    """
    The service ID of the gateway that the flags name, which is registered first if they say so.

    @param explicit_id: the ID that the user has given; returned without C{-gateway}.
    @raise Failed: there is no ID, and the agent has no gateway of this kind, or several.
    """
    name = call.flags["gateway"]
    if call.flags["mesh-gateway"]:
        if name:
            raise Failed("The mesh-gateway flag is deprecated and cannot be used alongside the gateway flag")
        name = "mesh"
    if call.flags["expose-servers"] and name != "mesh":
        raise Failed("'-expose-servers' can only be used for mesh gateways")
    if call.flags["expose-servers"] and not call.flags["register"]:
        raise Failed("'-expose-servers' requires '-register'")
    if name and name not in GATEWAYS:
        raise Failed(f"-gateway must be one of {', '.join(GATEWAYS)}, not {name}")
    if call.flags["register"]:
        if not name:
            raise Failed("-register is only for gateways, and needs -gateway")
        if call.flags["node-name"]:
            raise Failed("'-register' cannot be used with '-node-name'")
        return _register(call, GATEWAYS[name], explicit_id)
    call.warn_ignored("without -register", "wan-address", "bind-address", "deregister-after-critical", "service")
    if explicit_id or not name:
        return explicit_id
    kind = GATEWAYS[name]
    return only_registration(
        call, lambda registration: registration.get("Kind") == kind, f"{kind} registered with the agent"
    )


def ingress_ready_address(call: Call) -> tuple[str, int] | None:
    """Where an ingress gateway answers C{/ready}, so that the check of its registration passes."""
    if not call.flags["address"] and not call.flags["register"]:
        return None
    host, port = _parse_address("address", call.flags["address"])
    return host or _THIS_HOST, port


def _parse_address(flag: str, text: str) -> tuple[str, int]:
    """Host and port in a flag's value, which may be a template. The host may be empty."""
    with failing(f"-{flag}", ValueError, TxconsulError):
        if "{{" in text:
            text = expand(text, read_interfaces)
        return split_address(text, _PORT)


def _register(call: Call, kind: str, id: str) -> str:
    """
    Register a gateway, with a check that something listens at its address.

    @return: its ID, by default its name.
    """
    name = call.flags["service"] or kind
    id = id or name
    flag_addresses = {tag: _parse_address(flag, call.flags[flag]) for tag, flag in _ADDRESS_FLAGS.items()}
    addresses = {tag: _address(*value) for tag, value in flag_addresses.items() if value[0]}
    host, port = flag_addresses["lan"]
    check = {
        "Name": f"{kind} listening",
        "TCP": join_address(host or _THIS_HOST, port),
        "Interval": "10s",
        "DeregisterCriticalServiceAfter": call.flags["deregister-after-critical"],
    }
    definition = {
        "Kind": kind,
        "Name": name,
        "ID": id,
        "Address": host,
        "Port": port,
        "TaggedAddresses": addresses,
        "Proxy": {"Config": _bind_settings(call, addresses)},
        # An API gateway listens only at the ports of its config entry.
        **({} if kind == GATEWAYS["api"] else {"Check": check}),
        **({"Meta": {"consul-wan-federation": "1"}} if call.flags["expose-servers"] else {}),
    }
    call.client().call(
        "PUT", "/v1/agent/service/register", body=definition, error_prefix=f"Error registering service {name}"
    )
    if not call.flags["bootstrap"]:
        call.print(f"Registered service: {name}")
    return id


def _address(host: str, port: int) -> dict[str, str | int]:
    return {"Address": host, "Port": port}


def _bind_settings(call: Call, addresses: dict[str, dict[str, str | int]]) -> dict[str, object]:
    """The settings that say where Envoy listens; by default at the address of the registration."""
    if call.flags["bind-address"]:
        texts = call.flags["bind-address"]
        bind_addresses = {name: _address(*_parse_address("bind-address", text)) for name, text in texts.items()}
        return {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_addresses": bind_addresses}
    local_tags = {tag for tag, tagged in addresses.items() if _is_local_address(str(tagged["Address"]))}
    if "lan" in addresses and "lan" not in local_tags:
        address = addresses["lan"]["Address"]
        raise Failed(f"-address: {address} is not an address of this machine. Say with -bind-address where to listen")
    if local_tags == {"lan", "wan"}:
        return {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_tagged_addresses": True}
    return {}


def _is_local_address(host: str) -> bool:
    """Whether a program can listen at this IP address."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        try:
            probe.bind((host, 0))
        except OSError:
            return False
    return True
