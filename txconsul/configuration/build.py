"""
Builds the L{AgentConfiguration} from merged values: resolves addresses, and decides what depends on several keys.

The order of steps is the order in which Consul finds errors, so that the same one is reported first.

Source: Consul's "Agent configuration file reference", and the errors of its agent.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from txconsul.configuration.addresses import Expander, ListenAddress, is_wildcard
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.definition_validation import collect_definition_errors
from txconsul.configuration.deprecated import move_user_interface
from txconsul.configuration.host.info import HostInfo
from txconsul.configuration.host.network_interfaces import private_ipv4, public_ipv6
from txconsul.configuration.listen_addresses import build_listen_addresses
from txconsul.configuration.merge import leaves
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.sections.agent import PortsSection
from txconsul.configuration.sections.auto_config import INTRO_TOKEN_VARIABLE, AutoConfig, AutoConfigAuthorization
from txconsul.configuration.secured import apply_secured_settings, is_invited, secured_listeners
from txconsul.configuration.setting_declaration import Section, Setting, sections_of
from txconsul.configuration.sources import MergedSources
from txconsul.configuration.tls import build_tls
from txconsul.language.go.quote import quote
from txconsul.language.ip_addresses import parse_ip
from txconsul.records.catalog.services import Locality

_JOIN_KEYS = ("retry_join", "retry_join_wan", "primary_gateways")
#: The default port for gRPC with TLS, on servers only.
_GRPC_TLS_PORT = 8503

#: Sections that depend only on merged values.
_SECTIONS = {name: section for name, section in sections_of(AgentConfiguration) if name not in ("ports", "tls")}


def _settings_by_section() -> dict[str, dict[str, Setting]]:
    sections: dict[str, dict[str, Setting]] = {}
    for setting in SETTINGS.values():
        if setting.path:
            section, _, field = setting.path.rpartition(".")
            sections.setdefault(section, {})[field] = setting
    return sections


#: Settings by section and field.
_SETTINGS = _settings_by_section()


def build(sources: MergedSources, dev_mode: bool, host: HostInfo) -> tuple[AgentConfiguration, MergedValues]:
    """
    Build the configuration. Errors in single values are collected in the L{MergedValues}, not raised.

    @raise ConfigurationError: an error that prevents further steps.
    """
    is_secured = apply_secured_settings(sources, dev_mode, host)
    values = MergedValues(sources.values, sources.origins)
    values.warnings.extend(sources.warnings)
    is_server = values.flag("server")
    for key, text in values.mapping("dns_config.service_ttl").items():
        values.seconds(text, f'dns_config.service_ttl["{key}"]', "dns_config.service_ttl")
    checks, services = list(values.get("checks") or ()), list(values.get("services") or ())
    collect_definition_errors(values, services, checks)
    ports = _build_ports(values, is_server)
    expander = Expander(host.interfaces)
    network = _build_addresses(values, ports, expander, host, is_secured)
    recursors = _recursors(values, expander)
    key = "performance.raft_multiplier"
    multiplier = values.number(key)
    values.refuse_if(not 1 <= multiplier <= 10, f"{key} cannot be {multiplier}. Must be between 1 and 10", key)
    _validate_connect(values)
    values.warnings.extend(move_user_interface(sources.values))
    retry_join = {key: tuple(expander.strings(key, values.strings(key))) for key in _JOIN_KEYS}
    sections = {
        name: section(**_read_fields(name, values, section.derive_fields(values)))
        for name, section in _SECTIONS.items()
    }
    _warn_of_unmapped_claims(sections["auto_config_authorization"], values)
    auto_config = _complete_auto_config(sections["auto_config"], values, expander, host)
    for message in expander.errors:
        values.add_error(message.partition(":")[0], message)
    datacenter = values.string("datacenter").lower()
    bootstrap_expect = values.number("bootstrap_expect")
    locality = values.get("locality")
    derived: dict[str, object] = {
        "node_name": _node_name(values, host),
        "locality": Locality(**locality) if locality else None,
        "datacenter": datacenter,
        "primary_datacenter": values.string("primary_datacenter").lower() or datacenter,
        "dev_mode": dev_mode,
        "is_secured": is_secured,
        "bootstrap": values.flag("bootstrap") or bootstrap_expect == 1,
        "bootstrap_expect": 0 if bootstrap_expect == 1 else bootstrap_expect,
        # By default, a stopped client leaves the cluster; a stopped server stays a member, since it will come back.
        "leave_on_terminate": values.flag("leave_on_terminate", not is_server),
        "enable_streaming": values.flag("rpc.enable_streaming", is_server),
        "skip_leave_on_interrupt": values.flag("skip_leave_on_interrupt", is_server),
        "enable_local_script_checks": values.flag("enable_local_script_checks", values.flag("enable_script_checks")),
        "services": tuple(services),
        "checks": tuple(checks),
        "raw": {key: values.get(key) for key in leaves(sources.values)},
        "origins": dict(sources.origins),
        "files": tuple(sources.files),
        "references": sources.references,
        "warnings": (),
    }
    if values.get("allow_proxy_protocol_from") is None:  # no default, since the lists of files are added to that
        derived["allow_proxy_protocol_from"] = ("127.0.0.1/32", "::1/128")
    fields = _read_fields("", values, derived | network | retry_join | sections)
    dns = msgspec.structs.replace(sections["dns"], recursors=recursors)
    tls = build_tls(values, is_secured)
    configuration = AgentConfiguration(**fields | {"dns": dns, "auto_config": auto_config, "tls": tls})
    values.warn_if(bootstrap_expect == 1, "BootstrapExpect is set to 1; this is the same as Bootstrap mode.")
    return configuration, values


def _read_fields(section: str, values: MergedValues, derived: dict[str, object]) -> dict[str, Any]:
    """The fields of a section, or of the configuration itself: C{derived} ones, and the values of the other keys."""
    settings = _SETTINGS[section].items()
    return {name: setting.type.read(values, setting.key) for name, setting in settings if name not in derived} | derived


def _build_ports(values: MergedValues, server: bool) -> PortsSection:
    ports = PortsSection(**_read_fields("ports", values, {}))
    if values.get("ports.grpc_tls") is None and server:
        ports = msgspec.structs.replace(ports, grpc_tls=_GRPC_TLS_PORT)
    for name, flag in (("server", "server-port"), ("serf_lan", "serf-lan-port")):
        values.refuse_if(getattr(ports, name) <= 0, f"{flag} must be greater than zero", f"ports.{name}")
    for name in ("proxy", "sidecar", "expose"):
        values.refuse_if(
            getattr(ports, f"{name}_max") < getattr(ports, f"{name}_min"),
            f"{name}_min_port must be less than {name}_max_port. To disable, set both to zero.",
            f"ports.{name}_min_port",
            f"ports.{name}_max_port",
        )
    return ports


def _build_addresses(
    values: MergedValues, ports: PortsSection, expander: Expander, host: HostInfo, is_secured: bool
) -> dict[str, object]:
    """Return the fields of the configuration for the ports, and the addresses to bind, listen on and advertise."""
    bind = _bind_address(values, expander)
    for key, word in (("advertise_addr", "Advertise"), ("advertise_addr_wan", "Advertise WAN")):
        values.refuse_if(is_wildcard(values.string(key)), f"{word} address cannot be 0.0.0.0, :: or [::]", key)
    advertise = expander.host("advertise_addr", values.get("advertise_addr")) or bind
    if is_wildcard(advertise):
        advertise = _detect_address(values, advertise, host)
    serf_lan = expander.host("serf_lan", values.get("serf_lan")) or bind
    serf_wan = expander.host("serf_wan", values.get("serf_wan")) or bind
    tagged_addresses = values.mapping("tagged_addresses")
    wan = expander.host("advertise_addr_wan", values.get("advertise_addr_wan")) or advertise
    for tag, key, default in (("lan", "advertise_addr", advertise), ("wan", "advertise_addr_wan", wan)):
        tagged_addresses[tag] = default
        for version in (4, 6):
            configured = expander.host(f"{key}_ipv{version}", values.get(f"{key}_ipv{version}"))
            values.refuse_if(
                configured and ipaddress.ip_address(configured).version != version,
                f"{key}_ipv{version} must be an ipv{version} address",
                f"{key}_ipv{version}",
            )
            if configured or ipaddress.ip_address(default).version == version:
                tagged_addresses[f"{tag}_ipv{version}"] = configured or default
    client_hosts = expander.hosts("client_addr", values.get("client_addr"))
    values.warn_if(
        not client_hosts,
        "client_addr is empty, client services (DNS, HTTP, HTTPS, GRPC) will not be listening for connections",
    )
    listener_hosts: Mapping[str, Sequence[str]] = {}
    if is_secured:
        listener_hosts, https_port = secured_listeners(values, client_hosts)
        ports = msgspec.structs.replace(ports, https=https_port)
    ports, listen_addresses = build_listen_addresses(values, expander, ports, client_hosts, listener_hosts)
    has_wan_port = ports.serf_wan > 0
    return {
        "bind_address": bind,
        "advertise_address": advertise,
        "advertise_address_wan": wan,
        "tagged_addresses": tagged_addresses,
        "client_addresses": tuple(client_hosts),
        "ports": ports,
        **listen_addresses,
        "rpc_bind": ListenAddress(bind, ports.server),
        "rpc_advertise": ListenAddress(advertise, ports.server),
        "serf_lan_bind": ListenAddress(serf_lan, ports.serf_lan),
        "serf_lan_advertise": ListenAddress(advertise, ports.serf_lan),
        "serf_wan_bind": ListenAddress(serf_wan, ports.serf_wan) if has_wan_port else None,
        "serf_wan_advertise": ListenAddress(wan, ports.serf_wan) if has_wan_port else None,
    }


def _bind_address(values: MergedValues, expander: Expander) -> str:
    addresses = expander.addresses("bind_addr", values.get("bind_addr"))
    reason = f": {expander.errors[0]}" if expander.errors else ""
    values.refuse_if(not addresses, f"bind_addr cannot be empty{reason}", "bind_addr")
    values.refuse_if(
        len(addresses) > 1,
        "bind_addr cannot contain multiple addresses. Use 'addresses.{dns,http,https}' instead.",
        "bind_addr",
    )
    values.refuse_if(addresses[0].is_unix, "bind_addr cannot be a unix socket", "bind_addr")
    return addresses[0].host


def _detect_address(values: MergedValues, bind_address: str, host: HostInfo) -> str:
    """Choose the address to advertise from the host's interfaces, for an agent that listens on all addresses."""
    family, find = ("private IPv4", private_ipv4) if bind_address == "0.0.0.0" else ("public IPv6", public_ipv6)
    interfaces = host.interfaces()
    addresses = find(interfaces)
    if len(addresses) != 1 and _runs_alone(values) and not is_invited(values, host):
        default_route_addresses = find([interface for interface in interfaces if interface.default])
        chosen = (*default_route_addresses, *addresses, "127.0.0.1" if bind_address == "0.0.0.0" else "::1")[0]
        has = f"several {family} addresses: {', '.join(addresses)}" if addresses else f"no {family} addresses"
        values.warnings.append(
            f"This machine has {has}. This server joins no others, and advertises {chosen};"
            " 'advertise_addr' sets another"
        )
        return chosen
    values.refuse_if(not addresses, f"No {family} address found", "bind_addr", "advertise_addr")
    values.refuse_if(
        len(addresses) > 1,
        f"Multiple {family} addresses found. Please configure one with 'bind' and/or 'advertise'.",
        "bind_addr",
        "advertise_addr",
    )
    return addresses[0]


def _runs_alone(values: MergedValues) -> bool:
    """Whether this server works without others, so that a wrong address does no harm."""
    joins_others = any(values.strings(key) for key in _JOIN_KEYS)
    return values.flag("server") and values.number("bootstrap_expect") <= 1 and not joins_others


def _recursors(values: MergedValues, expander: Expander) -> tuple[str, ...]:
    recursors: dict[str, None] = {}
    for text in values.strings("recursors"):
        for word in expander.strings("recursors", [text]):
            for address in word.split():
                values.refuse_if(
                    address.startswith("unix://"), f"DNS Recursors cannot be unix sockets: {address}", "recursors"
                )
                recursors[address] = None
    return tuple(recursors)


def _validate_connect(values: MergedValues) -> None:
    is_connect_implied = values.flag("auto_encrypt.allow_tls") or values.flag("auto_config.enabled")
    federation = "connect.enable_mesh_gateway_wan_federation"
    values.refuse_if(
        values.flag(federation) and not (values.flag("connect.enabled") or is_connect_implied),
        f"'{federation}=true' requires 'connect.enabled=true'",
        federation,
        "connect.enabled",
    )
    for section, key in (("AutoEncrypt.IPSAN", "auto_encrypt.ip_san"), ("auto_config.ip_sans", "auto_config.ip_sans")):
        for text in values.strings(key):
            if parse_ip(text) is None:
                values.warnings.append(f"Cannot parse ip {quote(text)} from {section}")


def _warn_of_unmapped_claims(section: Section, values: MergedValues) -> None:
    assert isinstance(section, AutoConfigAuthorization)
    if section.enabled:
        from txconsul.records.acl.claim_warnings import claim_assertion_warnings  # few agents need it

        single, lists = section.claim_mappings, section.list_claim_mappings
        values.warnings += claim_assertion_warnings(section.claim_assertions, single, lists)


def _complete_auto_config(section: Section, values: MergedValues, expander: Expander, host: HostInfo) -> AutoConfig:
    """Return C{auto_config} with the intro token from the environment, and with its address templates expanded."""
    assert isinstance(section, AutoConfig)
    token = host.environment.get(INTRO_TOKEN_VARIABLE, "")
    values.warn_if(
        token and section.intro_token,
        f"Both auto_config.intro_token and the {INTRO_TOKEN_VARIABLE} environment variable are set. Using the value"
        " from the environment variable",
    )
    values.warn_if(token and not section.enabled, f"{INTRO_TOKEN_VARIABLE} has no effect without auto_config.enabled")
    addresses = tuple(expander.strings("auto_config.server_addresses", section.server_addresses))
    return msgspec.structs.replace(section, intro_token=token or section.intro_token, server_addresses=addresses)


def _node_name(values: MergedValues, host: HostInfo) -> str:
    name = values.string("node_name")
    if not name:
        try:
            name = host.hostname()
        except OSError as error:
            values.add_error("node_name", f"node_name: {error}")
    return name.strip()
