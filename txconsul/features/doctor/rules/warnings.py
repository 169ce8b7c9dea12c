"""What agents warn of by themselves. They send only a code, and the words are from here."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.records.operator import client_problems as codes
from txconsul.records.operator.doctor import AGENT, CRITICAL, WARNING, AgentReport, Finding
from txconsul.remedies import data_directory, data_files, membership
from txconsul.remedies.datacenters import stop_copying_from_old_primary
from txconsul.remedies.invitations import invite_again
from txconsul.remedies.settings import deny_connections_by_default, enable_acls, enable_configured_acls
from txconsul.remedies.tokens import replace_management_default
from txconsul.serf.rejoining import FOLLOW_SECONDS


class WarningWords(NamedTuple):
    """
    The texts of the doctor's finding for one kind of warning. In C{title} and C{cause}, C{{}} stands for the names of
    the agents.

    @ivar may_follow: whether the warning may be a mere consequence of the agent being unreachable.
    @ivar secured_action: replaces C{action} for the servers of a secured cluster.
    """

    title: str
    cause: str
    action: str
    severity: str = WARNING
    may_follow: bool = False
    secured_action: str = ""


_CONFIRM = data_files.confirm_change()
_WEAKER = f"The agent's log names the settings. {data_files.put_back_protection()} {_CONFIRM}"
_IF_FOUNDED = f"If the log there says that it has founded a new cluster: {data_directory.refill_new_cluster()}"

WARNINGS: Mapping[str, WarningWords] = {
    codes.OUTSIDE_GROUP: WarningWords(
        "The Raft group of {} lacks its ID",
        "The Raft data of {} is that of a group which lacks the server's own ID, so it neither votes nor leads. Its "
        "log names that ID and the group.",
        data_files.put_back_own_id(),
        may_follow=True,
    ),
    codes.FOREIGN_LEADER: WarningWords(
        "Another cluster has added {}",
        "The leader of another cluster sends its log to {}. Such a server refuses it and keeps its own data, which "
        "client agents may use. Its log names that leader.",
        membership.merge_clusters(),
        CRITICAL,
        secured_action=membership.merge_clusters(is_secured=True),
    ),
    codes.OTHER_CLUSTER: WarningWords(
        "{} waits for its own cluster, and finds another one",
        "The servers of its own cluster do not respond to {}, and retry_join or a former address leads to another "
        f"cluster. A client agent joins that one after {FOLLOW_SECONDS:.0f} s. A server with Raft data never does. "
        "The log there names the address.",
        f"If its own servers should run, start them, or repair the network. {membership.move_agent(is_secured=False)}",
        CRITICAL,
    ),
    codes.NEEDS_RESTART: WarningWords(
        "The installation of {} has changed",
        "txconsul was installed anew or removed under {}. An agent keeps the code with which it has started. But it "
        "loads some libraries late, so requests may fail if those have changed too.",
        "Restart the agent.",
    ),
    codes.UNAPPLIED_SETTINGS: WarningWords(
        "Changed settings need a restart of {}",
        "A reload at {} found changed settings that only a restart applies. The log there names all of them.",
        "Restart the agent. Or change the settings back, and reload.",
    ),
    codes.LOG_SET_ASIDE: WarningWords(
        "The Raft log of {} was set aside",
        "At a start of {}, the Raft log did not continue the newest snapshot. The server uses the snapshot, and keeps "
        "its earlier data in the folder raft.set-aside-ID of its data directory.",
        data_files.settle_set_aside_log(),
    ),
    codes.MANAGEMENT_BY_DEFAULT: WarningWords(
        "Requests without a token get a management token at {}",
        "The default token or the dns token at {} is a management token: it has acl:write. Anyone who reaches such an "
        "agent uses that token.",
        replace_management_default(),
        CRITICAL,
    ),
    codes.ACLS_OFF: WarningWords(
        "ACLs are off at {}",
        "ACLs are off at {}, although servers have them. Anyone who reaches such an agent can control it, and a server "
        "without ACLs gives all data to anyone.",
        enable_acls(),
        CRITICAL,
    ),
    codes.ACLS_NOT_ENABLED: WarningWords(
        "ACLs are configured at {}, but not enabled",
        "The acl block at {} denies by default or has a management or recovery token, but acl.enabled is not set. So "
        "ACLs are off, and anyone who reaches such an agent may write.",
        enable_configured_acls(),
    ),
    codes.ADDRESS_NOT_FOUND: WarningWords(
        "An address template at {} has found no address",
        "A template in addresses found no address at the start of {}, so its listener is open at client_addr instead. "
        "The log there names the setting and the address.",
        "Bring up the network interface or correct the template, and restart the agent.",
    ),
    codes.MISSING_INTENTION_POLICY: WarningWords(
        "The service mesh at {} allows what the servers deny",
        "The servers deny connections without an intention, but neither default_intention_policy nor "
        "acl.default_policy is deny at {}. Proxies and native services there accept such connections.",
        deny_connections_by_default(),
    ),
    codes.WEAKER_ACLS: WarningWords(
        "Access control is weaker at {}",
        "ACLs at {} deny less than at an earlier start, or are off.",
        _WEAKER,
        CRITICAL,
    ),
    codes.WEAKER_TLS: WarningWords(
        "TLS is weaker at {}",
        "TLS at {} verifies less than at an earlier start.",
        _WEAKER,
        CRITICAL,
    ),
    codes.WEAKER_GOSSIP: WarningWords(
        "Gossip encryption is weaker at {}",
        "Gossip encryption was required at {} at an earlier start, and is not now.",
        _WEAKER,
        CRITICAL,
    ),
    codes.NEW_AUTHORITY: WarningWords(
        "Another CA is trusted at {}",
        "None of the CAs of an earlier start is trusted at {}. Certificates of other CAs are accepted instead.",
        f"{data_files.put_back_authority()} {_CONFIRM}",
        CRITICAL,
    ),
    codes.NEW_MANAGEMENT_TOKEN: WarningWords(
        "The initial management token has changed at {}",
        "acl.tokens.initial_management at {} is another token than before. It gets all permissions too.",
        f"{data_files.put_back_management_token()} {_CONFIRM}",
    ),
    codes.FOREIGN_INVITATION: WarningWords(
        "The invitation of {} is from another cluster",
        "The invitation that is given to {} is from another cluster or datacenter, and is not used.",
        f"If it should stay, restart it without that invitation. {membership.move_agent(is_secured=True)}",
    ),
    codes.REMOVED_AGENT: WarningWords(
        "{} was removed from the cluster",
        "{} was removed from the cluster, so the servers refuse its certificate and its tokens.",
        f"Stop it, or bring it back as follows. {invite_again(is_removed=True)}",
        CRITICAL,
    ),
    codes.LOST_RAFT_DATA: WarningWords(
        "The Raft data of {} was lost",
        "The Raft data of {} was missing at a start, and no leader has sent it again. A cluster that was founded "
        "afterwards has none of the earlier data.",
        f"{data_directory.regain_raft_data(is_secured=False)} {_IF_FOUNDED}",
        CRITICAL,
        secured_action=f"{data_directory.regain_raft_data(is_secured=True)} {_IF_FOUNDED}",
    ),
    codes.LOST_DATA_FILES: WarningWords(
        "The data directory of {} has lost files",
        "The data directory of {}, or a file in it that the next start needs, was deleted or replaced while the agent "
        "runs, or the agent may not access it any more. The log there names the paths. What the agent stores may be "
        "lost when it stops.",
        data_directory.keep_vanished_data(),
        CRITICAL,
    ),
    codes.WITHOUT_DISK: WarningWords(
        "{} runs without its disk",
        "The data directory of {} has other data than at the agent's start, as when a disk is mounted late. The agent "
        "does not use or change that data. Its next start does, and lacks everything that it has stored since.",
        data_directory.use_late_disk(),
        CRITICAL,
    ),
    codes.LOST_REGISTRATION: WarningWords(
        "{} has lost a service or a check",
        "The stored registration of a service or a check at {} is damaged, so it is missing since the agent's start. "
        "The log there names the file.",
        data_files.register_again(),
    ),
    codes.UNSTORED_CHANGE: WarningWords(
        "{} has not stored a change",
        "A change of maintenance mode, a service or a check is in effect at {}, but was not stored. A restart may undo "
        "it. The log there has the disk's error.",
        "Make space in the data directory, or repair its disk. The agent then stores the change within 30 seconds.",
    ),
    codes.KEYS_FROM_OLD_PRIMARY: WarningWords(
        "kv_replication at {} still copies from the old primary",
        "This datacenter was promoted, but kv_replication at {} has the old primary as its source. When that "
        "replication continues, it undoes the changes of its keys that were made here.",
        stop_copying_from_old_primary(),
    ),
    codes.LOST_SOCKET: WarningWords(
        "A Unix socket of {} was deleted",
        "The file of a Unix socket at which {} listens was deleted, so no client can connect there. The log there "
        "names the path.",
        "Restart the agent. Keep the socket in a directory that no other program cleans up.",
        CRITICAL,
    ),
    codes.FORMER_SERVER: WarningWords(
        "{} was a server",
        "The data directory of {} is that of a server, but the agent runs as a client agent.",
        f"{data_files.run_as_server_again()} {_CONFIRM}",
    ),
}


def check_warnings(reports: Sequence[AgentReport]) -> Iterator[Finding]:
    """
    Yield the doctor's findings for the warnings that agents have raised about themselves in C{reports}.

    Servers with the same warning share one finding. A client agent's warning gets a separate finding.
    """
    groups: dict[tuple[str, bool], list[AgentReport]] = {}
    for report in reports:
        for code in report.warnings:
            groups.setdefault((code, bool(report.address)), []).append(report)
    for (code, _), group in groups.items():
        names = [report.node for report in group]
        settings = sorted({key for report in group for key in report.unapplied_settings})
        finding = warning_finding(code, join_names(names), join_names(names), names, settings)
        if code in WARNINGS and all(report.is_secured for report in group):
            finding = replace(finding, action=WARNINGS[code].secured_action or finding.action)
        yield replace(finding, nodes=tuple(names), subject=names[0] if len(names) == 1 else "", area=AGENT)


def warning_finding(code: str, who: str, names: str, nodes: Sequence[str], settings: Sequence[str] = ()) -> Finding:
    """
    Return the doctor's finding for a warning with the code C{code}, which the agents C{nodes} have raised.

    @param who: the words that name these agents in the finding's title.
    @param names: the words that name these agents in the finding's longer text, its C{cause}.
    @param settings: the keys of the changed settings that need a restart at these agents.
    """
    unknown = WarningWords("A warning at {}", "A newer release at {} warns of a problem.", "Read the log there.")
    words = WARNINGS.get(code, unknown)
    changed = f" Changed: {join_names(settings)}." if settings and code == codes.UNAPPLIED_SETTINGS else ""
    return Finding(
        problem=code,
        title=words.title.format(who),
        cause=words.cause.format(names) + changed,
        action=words.action,
        severity=words.severity,
        needs=tuple(map(conditions.reachable, nodes)) if words.may_follow else (),
    )
