"""What must hold between two steps, as an operator sees it: the Raft groups, the members, the data and its copies."""

from base64 import b64encode
from collections.abc import Iterator

from simulation.ordinary.machine import OrdinaryMachine
from simulation.ordinary.site import OrdinaryCluster, OrdinaryDatacenter, OrdinarySite

#: The datacenter from which the other one copies the keys of its releases, and where it puts them.
SOURCE, COPIES = "dc1", "copies/"
#: Each write of a datacenter replaces the only key with this prefix.
RELEASES = "releases/"
_POLICY = "replicated"
_ALIVE = 1


def wait_for_group(site: OrdinarySite, dc: OrdinaryDatacenter) -> None:
    """Wait until exactly the running servers are in the Raft group, and all running agents have found each other."""
    site.wait(lambda: next(_group_problems(site, dc), ""))


def _group_problems(site: OrdinarySite, dc: OrdinaryDatacenter) -> Iterator[str]:
    servers = [one for one in dc.running if one.is_server]
    expected = {one.stored_id(): one in dc.servers for one in servers}
    absent = {one.stored_id() for one in dc.machines if not one.is_up}
    for machine in dc.running:
        group = site.send(dc, machine, "GET", "/v1/operator/raft/configuration")
        if isinstance(group, str):
            yield f"{machine} of {dc} cannot read the Raft group: {group}"
            continue
        peers = [one for one in group.json()["Servers"] if one["ID"] not in absent]
        if {one["ID"]: one["Voter"] for one in peers} != expected:
            names = [f"{one['Node']}{'' if one['Voter'] else ' (no vote)'}" for one in peers]
            yield f"the Raft group of {dc} is {names}, and its servers are {', '.join(map(str, servers))}"
        yield from _missing_members(site, dc, machine)
    for server in servers:
        stats = site.send(dc, server, "GET", "/v1/operator/raft/configuration?stale")
        if isinstance(stats, str) or not expected.keys() <= {one["ID"] for one in stats.json()["Servers"] or ()}:
            yield f"{server} of {dc} has not caught up"


def _missing_members(site: OrdinarySite, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> Iterator[str]:
    pools = {"": {(one.node_name, one.address) for one in dc.running}}
    if machine.is_server:
        everywhere = [(one, other) for other in dc.cluster.datacenters for one in other.running if one.is_server]
        pools["?wan=1"] = {(f"{one.node_name}.{other.name}", one.address) for one, other in everywhere}
    for query, expected in pools.items():
        response = site.send(dc, machine, "GET", f"/v1/agent/members{query}")
        members = [] if isinstance(response, str) else response.json()
        if missing := expected - {(one["Name"], one["Addr"]) for one in members if one["Status"] == _ALIVE}:
            yield f"{machine} of {dc} does not have {sorted(missing)} as alive"


def wait_until_well(site: OrdinarySite, cluster: OrdinaryCluster, *, has_acls: bool) -> None:
    """Wait until all running agents work and have the acknowledged data, and until new data reaches all of them."""
    for dc in cluster.datacenters:
        wait_for_group(site, dc)
        if dc.release:
            _wait_for_keys(site, dc, RELEASES, dc.release)
        write_release(site, dc)
        _wait_for_keys(site, dc, RELEASES, dc.release)
    for source in cluster.datacenters:
        for dc in cluster.datacenters:
            if source.name == SOURCE != dc.name:
                _wait_for_keys(site, dc, COPIES, source.release)
    if has_acls and len(cluster.datacenters) > 1:
        _wait_for_policy(site, cluster)


def write_release(site: OrdinarySite, dc: OrdinaryDatacenter) -> None:
    """Replace the key of the last release. A secondary that copies it must therefore delete all its copies."""
    release = max(dc.release + 1, int(site.clock.now))
    write = {"Verb": "set", "Key": f"{RELEASES}{release}", "Value": b64encode(b"released").decode()}
    site.insist(dc, "PUT", "/v1/txn", [{"KV": {"Verb": "delete-tree", "Key": RELEASES}}, {"KV": write}])
    dc.release = release


def _wait_for_keys(site: OrdinarySite, dc: OrdinaryDatacenter, prefix: str, release: int) -> None:
    def problems() -> Iterator[str]:
        for machine in dc.running:
            response = site.send(dc, machine, "GET", f"/v1/kv/{prefix}?keys&stale")
            keys = response if isinstance(response, str) else response.json()
            if keys != [f"{prefix}{release}"]:
                yield f"{machine} of {dc} has {keys} instead of {prefix}{release}"

    site.wait(lambda: next(problems(), ""))


def _wait_for_policy(site: OrdinarySite, cluster: OrdinaryCluster) -> None:
    """Replace a policy in the primary, and wait until the secondaries have only the new one."""
    primary, name = cluster.datacenters[0], f"{_POLICY}-{site.clock.now * 1000:.0f}"

    def policies(dc: OrdinaryDatacenter) -> dict[str, str]:
        listed = site.insist(dc, "GET", "/v1/acl/policies").json()
        return {one["Name"]: one["ID"] for one in listed if one["Name"].startswith(_POLICY)}

    def problem() -> str:
        different = [(dc, [*found]) for dc in cluster.datacenters if [*(found := policies(dc))] != [name]]
        return "; ".join(f"{dc} has the policies {names} instead of {name}" for dc, names in different)

    for id in policies(primary).values():
        site.insist(primary, "DELETE", f"/v1/acl/policy/{id}")
    site.insist(primary, "PUT", "/v1/acl/policy", {"Name": name})
    site.wait(problem)
