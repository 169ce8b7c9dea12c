"""
Announces a server's shared settings in gossip, and finds those that this agent lacks. It only logs and reports.

The tag has a letter for each setting, a dot, and the time at which the server last got one of them: at its start or by
a reload. A server without the tag counts as having none, so it causes no warning.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.agent.pools.pools import Pools
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sources import RECEIVED
from txconsul.gossip.pool import GossipPool
from txconsul.records.operator.shared_settings import SHARED_SETTINGS, LackingSetting, SettingScope
from txconsul.remedies.shared_settings import align_setting
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import SETTINGS_TAG, ServerParts, server_of

#: For so many milliseconds, a difference can count as a rolling change.
ROLLING_MILLISECONDS = 3600 * 1000
_TAG = re.compile(r"([a-z]*)\.([0-9a-f]{1,16})")
_ACLS, _INTENTIONS = "acl.default_policy", "default_intention_policy"
_OF_REPLICATION = ("acl.enable_token_replication", "kv_replication")


def own_settings(configuration: AgentConfiguration, has_key: bool) -> dict[str, bool]:
    """
    Return whether an agent has each shared setting. Those that can have no effect at this agent are left out.

    @param has_key: whether it has a gossip key.
    """
    acl, tls, snapshots = configuration.acl, configuration.tls.internal_rpc, configuration.snapshot_agent
    settings = {
        _INTENTIONS: configuration.effective_intention_policy == "deny",
        "tls.internal_rpc.verify_incoming": tls.verify_incoming,
        "tls.internal_rpc.verify_outgoing": tls.verify_outgoing,
        "tls.internal_rpc.verify_server_hostname": tls.verify_server_hostname,
        "audit.enabled": configuration.audit.enabled,
        "kv_replication": bool(configuration.kv_replication),
        "snapshot_agent": bool(snapshots.interval and (snapshots.directories or snapshots.buckets)),
    }
    if acl.enabled:  # otherwise there is the warning acls-off
        settings |= {_ACLS: acl.default_policy == "deny", "acl.enable_key_list_policy": acl.enable_key_list_policy}
    if acl.enabled and configuration.primary_datacenter != configuration.datacenter:
        settings["acl.enable_token_replication"] = acl.enable_token_replication
    if has_key:
        settings["encrypt_verify_incoming"] = configuration.encrypt_verify_incoming
        settings["encrypt_verify_outgoing"] = configuration.encrypt_verify_outgoing
    scope = SettingScope.SERVERS if configuration.read_replica else SettingScope.VOTERS
    scope = scope if configuration.server else SettingScope.AGENTS
    return {key: settings[key] for key, row in SHARED_SETTINGS.items() if key in settings and row.scope >= scope}


def _is_explicit(key: str, configuration: AgentConfiguration) -> bool:
    """Return whether the operator has switched off a setting that is off, and has not just omitted it."""
    if key == "snapshot_agent":
        return not configuration.snapshot_agent.interval
    return configuration.origins.get(key, RECEIVED) != RECEIVED


class _Announcement(NamedTuple):
    """
    What one server has announced.

    @ivar got_at: by the key of each of its settings: since when a server has it, in milliseconds since 1970.
    """

    server: ServerParts
    is_local: bool
    got_at: dict[str, int]


class SettingsComparison:
    """
    Compares this agent's shared settings with those of its datacenter's servers. A server of a secondary also compares
    them with those of the primary. A failed server counts, since it may return.

    @ivar in_effect: the keys of the settings that this agent has.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, configuration: AgentConfiguration, pools: Pools, wall_ns: Callable[[], int]) -> None:
        """Announce the settings, and subscribe to the events of the gossip pools."""
        self._configuration, self._pools = configuration, pools
        self._now = lambda: wall_ns() // 1_000_000
        self._announcements: dict[tuple[bool, str], _Announcement] = {}
        #: By the key of each lacking setting: the servers that have it, and since when.
        self._lacking: dict[str, tuple[tuple[str, ...], int]] = {}
        self.in_effect: tuple[str, ...] = ()
        self._got_at = 0
        self.reloaded(configuration)
        pools.listen(self._on_event)

    def reloaded(self, new: AgentConfiguration) -> None:
        """Use the settings that a reload applies. From now on, no present difference is a rolling change."""
        self._configuration = replace(self._configuration, tls=new.tls, audit=new.audit)
        written = own_settings(new, self._pools.lan.is_encrypted)
        self._explicit = {key for key, is_on in written.items() if not is_on and _is_explicit(key, new)}
        self._own, self._loaded_at = own_settings(self._configuration, self._pools.lan.is_encrypted), self._now()
        before, self.in_effect = self.in_effect, tuple(key for key, is_on in self._own.items() if is_on)
        if set(self.in_effect) - set(before):
            self._got_at = self._loaded_at
        if self._configuration.server:
            letters = "".join(SHARED_SETTINGS[key].letter for key in self.in_effect)
            self._pools.announce_settings(f"{letters}.{self._got_at:x}" if letters else "")
        self._lacking = {}  # so that the log names them again
        self._compare()

    def lacking(self) -> tuple[LackingSetting, ...]:
        """Return the settings that servers have, and that this agent should have too."""
        recent = max(self._loaded_at, self._now() - ROLLING_MILLISECONDS)
        return tuple(
            LackingSetting(key=key, servers=servers, is_recent=got_at > recent)
            for key, (servers, got_at) in self._lacking.items()
        )

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if not isinstance(event, MemberEvent) or event.member.name == pool.name:
            return
        own, is_local, server = self._configuration, pool is self._pools.lan, server_of(event.member)
        place = is_local, event.member.name
        if server is None or event.kind is EventKind.REAP:
            if self._announcements.pop(place, None):
                self._compare()
        elif is_local or own.datacenter != server.datacenter == own.primary_datacenter:
            # A setting does not become new when a server that has it restarts, or when one more server gets it.
            earlier = [one.got_at for one in self._present() if one.is_local == is_local]
            earlier += [self._announcements[place].got_at] if place in self._announcements else []
            got_at = {}
            if tag := _TAG.fullmatch(event.member.tags.get(SETTINGS_TAG, "")):
                time = min(int(tag[2], 16), self._now())  # a clock that is ahead does not prolong the hour
                keys = [key for key, row in SHARED_SETTINGS.items() if row.letter in tag[1]]
                got_at = {key: min([time, *[times[key] for times in earlier if key in times]]) for key in keys}
            self._announcements[place] = _Announcement(server, is_local, got_at)
            self._compare()

    def _present(self) -> list[_Announcement]:
        return [one for one in self._announcements.values() if one.server.status is not MemberStatus.LEFT]

    def _compare(self) -> None:
        """Find the lacking settings, and log those that are new."""
        present, before = self._present(), self._lacking
        primaries = {one.server.primary_datacenter for one in present if one.is_local}
        primaries_agree = primaries <= {"", self._configuration.primary_datacenter}
        self._lacking = {}
        for key, is_on in self._own.items():
            if is_on or (key in _OF_REPLICATION and not primaries_agree):
                continue
            if others := [one for one in present if key in one.got_at and self._must_match(key, one)]:
                names = tuple(sorted(one.server.name for one in others))
                self._lacking[key] = names, min(one.got_at[key] for one in others)
                if key not in before:
                    row, text = SHARED_SETTINGS[key], "{setting} is in effect at server {name}, but not here. {advice}"
                    setting = f"{key} = {row.value}" if row.value else key
                    self._log.warn(text, setting=setting, name=names[0], advice=f"{row.effect} {align_setting(key)}")

    def _must_match(self, key: str, other: _Announcement) -> bool:
        """Return whether this agent should have a setting because another server has it."""
        own, row = self._configuration, SHARED_SETTINGS[key]
        if not other.is_local and row.scope < SettingScope.SECONDARIES:
            return False
        if key == _INTENTIONS and not own.default_intention_policy and _ACLS in other.got_at:
            return False  # it follows acl.default_policy, which is compared itself
        return key not in self._explicit or (row.restricts and own.server and other.is_local)
