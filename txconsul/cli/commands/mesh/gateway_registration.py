"""The gateway that C{connect envoy} runs: find its registration at the agent, or make it."""

from __future__ import annotations

import socket

from txconsul.cli.command_call import Call, Failed, failing
from txconsul.cli.commands.mesh.sidecar_registration import only_registration
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import BOOL, KEY_VALUES, STRING, Flag
from txconsul.language.host_port import split_address

#: The values of -gateway, with the kinds of their registrations.
GATEWAYS = {"ingress": "ingress-gateway", "mesh": "mesh-gateway", "terminating": "terminating-gateway"}
#: Of an address without a port, as in Consul.
_PORT = 443
THIS_HOST = "127.0.0.1"

GATEWAY_FLAGS = (
    Flag(
        "gateway",
        STRING,
        "Run the gateway of this `kind` that is registered with the agent: ingress, mesh or terminating.",
    ),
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
    if name and name not in GATEWAYS:
        raise Failed(f"-gateway must be one of {', '.join(GATEWAYS)}, not {name}")
    if call.flags["register"]:
        if not name:
            raise Failed("-register is only for gateways, and needs -gateway")
        return _register(call, GATEWAYS[name], explicit_id)
    if explicit_id or not name:
        return explicit_id
    kind = GATEWAYS[name]
    return only_registration(
        call, lambda registration: registration.get("Kind") == kind, f"{kind} registered with the agent"
    )


def gateway_address(call: Call, flag: str) -> tuple[str, int] | None:
    """Host and port of C{-address} or C{-wan-address}; the host may be empty. None without the flag."""
    text: str = call.flags[flag]
    if not text:
        return None
    with failing(f"-{flag}", ValueError, TxconsulError):
        if "{{" in text:
            from txconsul.agent.configuration.host.network_interfaces import read_interfaces
            from txconsul.agent.configuration.host.sockaddr import expand

            text = expand(text, read_interfaces)
        return split_address(text, _PORT)


def _register(call: Call, kind: str, id: str) -> str:
    """
    Register a gateway, with a check that something listens at its address.

    @return: its ID, by default its name.
    """
    name = call.flags["service"] or kind
    id = id or name
    flag_addresses = {what: gateway_address(call, flag) for what, flag in (("lan", "address"), ("wan", "wan-address"))}
    addresses = {what: _address(*value) for what, value in flag_addresses.items() if value is not None and value[0]}
    host, port = flag_addresses["lan"] or ("", _PORT)
    check = {
        "Name": f"{kind} listening",
        "TCP": f"[{host}]:{port}" if ":" in host else f"{host or THIS_HOST}:{port}",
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
        "Check": check,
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
        with failing("-bind-address", ValueError):
            bind_addresses = {name: _address(*split_address(text)) for name, text in call.flags["bind-address"].items()}
        return {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_addresses": bind_addresses}
    local = {what for what, tagged in addresses.items() if _is_local_address(str(tagged["Address"]))}
    if "lan" in addresses and "lan" not in local:
        address = addresses["lan"]["Address"]
        raise Failed(f"-address: {address} is not an address of this machine. Say with -bind-address where to listen")
    if local == {"lan", "wan"}:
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
