"""The settings that protect or keep data only if all agents of some kind have them."""

from __future__ import annotations

from enum import IntEnum
from typing import NamedTuple

from txconsul.records.base import Record


class SettingScope(IntEnum):
    """Who must have a setting if a server has it. Each scope includes the ones before it."""

    #: The servers of its datacenter that can lead: voters and standbys.
    VOTERS = 0
    #: Its read replicas.
    SERVERS = 1
    #: The servers of the secondaries, if it is in the primary datacenter.
    SECONDARIES = 2
    #: The client agents of its datacenter.
    AGENTS = 3


class SharedSetting(NamedTuple):
    """
    One row of L{SHARED_SETTINGS}.

    @ivar letter: stands for the setting in gossip, so it must never get another meaning.
    @ivar effect: what happens at an agent without it.
    @ivar value: the value that counts as having it; empty for a block.
    @ivar restricts: it restricts access. So even an explicit other value at a server is reported.
    @ivar opens: without it, anyone who reaches the agent gets access.
    @ivar is_job: the leader does a job only if it has the setting.
    """

    letter: str
    scope: SettingScope
    effect: str
    value: str = "true"
    restricts: bool = False
    opens: bool = False
    is_job: bool = False


_VOTERS, _SERVERS, _SECONDARIES, _AGENTS = SettingScope
SHARED_SETTINGS = {
    "acl.default_policy": SharedSetting(
        "a",
        _AGENTS,
        "Such an agent allows all that no rule denies, also without a token.",
        '"deny"',
        restricts=True,
        opens=True,
    ),
    "default_intention_policy": SharedSetting(
        "b",
        _SECONDARIES,
        "Such a server allows connections that no intention denies.",
        '"deny"',
        restricts=True,
        opens=True,
    ),
    "acl.enable_key_list_policy": SharedSetting(
        "c", _SERVERS, "Such a server lists keys for tokens without the permission list.", restricts=True
    ),
    "acl.enable_token_replication": SharedSetting(
        "d", _SERVERS, "While such a server leads, tokens are not copied from the primary datacenter.", is_job=True
    ),
    "tls.internal_rpc.verify_incoming": SharedSetting(
        "e", _SERVERS, "Such a server admits agents without a certificate.", restricts=True, opens=True
    ),
    "tls.internal_rpc.verify_outgoing": SharedSetting(
        "f", _SERVERS, "Such a server may call other servers without TLS.", restricts=True
    ),
    "tls.internal_rpc.verify_server_hostname": SharedSetting(
        "g", _SERVERS, "Such a server takes a client agent's certificate for that of a server.", restricts=True
    ),
    "encrypt_verify_incoming": SharedSetting(
        "h", _SERVERS, "Such a server accepts gossip from machines without the key.", restricts=True, opens=True
    ),
    "encrypt_verify_outgoing": SharedSetting(
        "i", _SERVERS, "Such a server sends gossip without encryption.", restricts=True
    ),
    "audit.enabled": SharedSetting("j", _SERVERS, "Requests to such a server are in no audit log."),
    "kv_replication": SharedSetting(
        "k", _VOTERS, "While such a server leads, no keys are copied from other datacenters.", "", is_job=True
    ),
    "snapshot_agent": SharedSetting(
        "l", _VOTERS, "While such a server leads, no scheduled snapshots are taken.", "", is_job=True
    ),
}


class LackingSetting(Record, frozen=True):
    """
    A shared setting that an agent lacks.

    @ivar servers: the names of those that have it. Those of the primary datacenter end with its name.
    @ivar is_recent: a rolling change may not have reached the agent yet.
    """

    key: str = ""
    servers: tuple[str, ...] = ()
    is_recent: bool = False
