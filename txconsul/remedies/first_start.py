"""Remedies for a server without Raft data, which must join its cluster or found one, also in a migration."""

from __future__ import annotations

import shlex

from txconsul.remedies.wording import with_name


def join_or_found(*, has_retry_join: bool) -> str:
    """Return the steps for a new server that no leader has added, and that founds no cluster."""
    if has_retry_join:
        return (
            "Check that --retry-join names servers of its datacenter that have a leader. If the datacenter is new, its"
            " servers need --bootstrap-expect with their number"
        )
    return (
        "It needs --bootstrap-expect with the number of servers if its datacenter is new, or else --retry-join with a"
        " server of its datacenter. --retry-join-wan only connects datacenters"
    )


def stop_waiting_for(server: str) -> str:
    """Return the steps for empty servers that found no cluster while C{server} may have the data of one."""
    return (
        "If it is lost for good, wait until gossip shows it as failed, and restart this server. Without ACLs,"
        f" '{with_name('txconsul force-leave', server)}' does it too"
    )


def found_after_copy(protection: str) -> str:
    """Return the steps by which a server founds a cluster on a directory from C{migrate copy}."""
    return (
        "To found a new cluster for a snapshot, stop all old servers. Then set bootstrap_expect to the number of new"
        f" servers; or stop this one, and delete {protection}"
    )


def copy_consul_directory(path: str) -> str:
    """Return the step that makes a data directory from that of a Consul agent."""
    return f"'txconsul migrate copy {shlex.quote(path)} NEW' makes a data directory for txconsul from it"


def replace_bootstrap(servers: int) -> str:
    """Return the steps that keep servers of a group from founding a cluster each on their new data directories."""
    return (
        "Remove 'bootstrap' and 'bootstrap_expect = 1' from the files and flags of every server. Set bootstrap_expect ="
        f" {servers} instead, and set retry_join."
    )


def start_on_copy(program: str, new: str, *, has_tokens: bool, is_server: bool, is_from_group: bool) -> list[str]:
    """Return the lines that say how to start C{program} on the directory C{new}, which C{migrate copy} has made."""
    lines = [
        "Start the new agent with the old agent's configuration, and with retry_join:",
        f"    {program} agent -config-dir=YOUR_CONFIG_DIR -data-dir={shlex.quote(new)}",
    ]
    if not has_tokens:
        lines += ["If you used 'acl set-agent-token' without acl.enable_token_persistence, set those tokens again."]
    if is_server:
        condition = "It was one of several servers, so" if is_from_group else "If the cluster has other servers,"
        lines += [
            "This server gets its Raft data from the other servers, or from a snapshot that you restore.",
            f"{condition} remove 'bootstrap' and 'bootstrap_expect = 1': they are for founding an empty cluster.",
            f"Before you replace the next one, wait until '{program} operator raft list-peers' shows it as a voter.",
        ]
    return lines
