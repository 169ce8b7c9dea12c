"""Finds the changed settings that a reload cannot apply, and warns of them."""

from __future__ import annotations

from operator import attrgetter

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.listeners.https import serves_envoys
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.setting_declaration import Setting
from txconsul.configuration.sources import RECEIVED
from txconsul.records.operator.client_problems import ACLS_NOT_ENABLED, UNAPPLIED_SETTINGS

#: Only the first start uses these, so a restart would change nothing.
_FOR_SETUP = ("secure", "invitation_file")
#: A reload replaces the certificate for Envoys, but neither opens nor closes their port.
_OPEN_GRPC_PORT = ("tls.defaults.cert_file", "tls.grpc.cert_file", "tls.grpc.use_auto_cert")


def unapplied_settings(started: AgentConfiguration, new: AgentConfiguration) -> tuple[str, ...]:
    """Return the sorted keys of the settings that have changed since the start, and that only a restart applies."""
    keys = [key for key, setting in SETTINGS.items() if setting.help and not setting.reload and key not in _FOR_SETUP]
    if serves_envoys(started) != serves_envoys(new):
        keys += _OPEN_GRPC_PORT
    return tuple(sorted(key for key in keys if _has_changed(SETTINGS[key], started, new)))


def _has_changed(setting: Setting, started: AgentConfiguration, new: AgentConfiguration) -> bool:
    """
    Return whether the user has given a setting another value. Both the written and the resolved value must differ: a
    default may be written out, and a resolved value may follow another setting or the machine's addresses.
    """
    before, now = started.raw.get(setting.key), new.raw.get(setting.key)
    origins = {started.origins.get(setting.key), new.origins.get(setting.key)}
    if before == now or origins - {None} == {RECEIVED}:
        return False
    if not setting.path or setting.key == "bootstrap_expect":  # 1 is resolved to 0, with bootstrap
        return bool(before or now)
    resolved_value_of = attrgetter(setting.path)
    return bool(resolved_value_of(started) != resolved_value_of(new))


def warn_of_unapplied(warnings: AgentWarnings, started: AgentConfiguration, new: AgentConfiguration) -> None:
    """
    Name the changed settings that need a restart, in the log and in the doctor. Their values may be secrets.

    The warning about an omitted C{acl.enabled} follows the new configuration, unless ACLs wait for a restart to change.
    """
    if started.acl.enabled == new.acl.enabled:
        warnings.remove(ACLS_NOT_ENABLED)
        if ACLS_NOT_ENABLED in new.warning_codes:
            warnings.add(ACLS_NOT_ENABLED)
    warnings.remove(UNAPPLIED_SETTINGS)
    warnings.unapplied_settings = keys = unapplied_settings(started, new)
    if keys:
        warnings.add(UNAPPLIED_SETTINGS, f"These changed settings need a restart of the agent: {', '.join(keys)}")
