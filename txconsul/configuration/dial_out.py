"""
The setting C{dial_out}: what it requires, and how a secured server remembers it.

A site whose servers lose the setting is cut off until an operator goes there. So a secured server stores it, together
with C{retry_join_wan}. The file is one of its own, because older releases would drop these fields from the agent's.
"""

from __future__ import annotations

import os
from typing import cast

import msgspec

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.host.info import HostInfo
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.own_files import DIAL_OUT_FILE
from txconsul.configuration.sections.transports import FEDERATION_KEY
from txconsul.configuration.sources import MergedSources

_VERIFICATIONS = ("verify_incoming", "verify_outgoing", "verify_server_hostname")


class RememberedDialOut(msgspec.Struct, frozen=True, omit_defaults=True):
    """The content of the file. @ivar retry_join_wan: as it was written, with any templates."""

    dial_out: bool = False
    retry_join_wan: tuple[str, ...] = ()


def dial_out_to_remember(configuration: AgentConfiguration) -> RememberedDialOut:
    """Return what the next start needs to know of a configuration."""
    if not configuration.dial_out:
        return RememberedDialOut()
    return RememberedDialOut(True, tuple(cast(list[str], configuration.raw["retry_join_wan"])))


def apply_remembered_dial_out(sources: MergedSources, host: HostInfo) -> None:
    """Add what a secured server has remembered, unless a flag or a file gives another value."""
    values = MergedValues(sources.values, sources.origins)
    is_turned_off = values.is_configured("dial_out") and not values.flag("dial_out")
    if is_turned_off or not values.flag("server"):
        return
    path = os.path.join(values.string("data_dir"), DIAL_OUT_FILE)
    try:
        remembered = msgspec.json.decode(host.read_file(path) or b"{}", type=RememberedDialOut)
    except msgspec.MsgspecError, UnicodeError, RecursionError:
        sources.warnings.append(f"{path} is damaged. If this server should dial out, start it with -dial-out")
        return
    if remembered.dial_out and not values.flag("dial_out"):
        sources.add({"dial_out": True}, path)
    if remembered.dial_out and not values.strings("retry_join_wan"):  # lists would be added to each other
        sources.add({"retry_join_wan": list(remembered.retry_join_wan)}, path)


def validate_dial_out(configuration: AgentConfiguration, values: MergedValues) -> None:
    """
    Check the settings that C{dial_out} needs.

    @raise ConfigurationError: the agent has C{dial_out}, and could not reach other datacenters with it.
    """
    if not configuration.dial_out:
        return

    def require(condition: object, what: str, *keys: str) -> None:
        values.refuse_if(not condition, f"'dial_out = true' {what}", "dial_out", *keys)

    require(configuration.server, "requires 'server = true': client agents need no setting", "server")
    require(not values.flag(FEDERATION_KEY), f"is incompatible with '{FEDERATION_KEY} = true'", FEDERATION_KEY)
    require(configuration.serf_wan_bind, "requires the WAN pool, which ports.serf_wan turns off", "ports.serf_wan")
    missing = [name for name in _VERIFICATIONS if not getattr(configuration.tls.internal_rpc, name)]
    require(
        not missing,
        f"requires a secured cluster, or {' and '.join(missing)} in tls.internal_rpc: only certificates show which"
        " servers are connected",
    )
    require(
        configuration.retry_join_wan,
        "requires retry_join_wan with a host name of the primary datacenter's servers: if they get other addresses,"
        " they cannot call this server to say so",
    )
