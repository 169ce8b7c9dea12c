"""Steps that save, restore and recover data, or change the datacenters of a cluster."""

import json
import shutil
from io import BytesIO

from twisted.internet.defer import Deferred, DeferredList

from simulation.ordinary.health import SOURCE, wait_for_group
from simulation.ordinary.machine import OrdinaryMachine
from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.servers import shrink
from simulation.ordinary.site import OWNER_KEY, OrdinaryDatacenter, SavedSnapshot
from txconsul.cli.dispatch import dispatch

#: So many values of this size fill more than a segment of the log, and make a snapshot due.
VALUES, VALUE_BYTES = 200, 6_000
#: The longest time between two checks whether a snapshot is due.
SNAPSHOT_SECONDS = 10.0
#: The time that the operator gives a rotation.
ROTATION_SECONDS = 30.0
#: The time in which servers read their data, and elect a leader.
ELECTION_SECONDS = 25.0
#: The writes that a leader gets after it has lost its followers.
UNCOMMITTED = 10


def write_much(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Write until the servers take a snapshot and delete the beginning of their logs."""
    for _ in range(VALUES):
        operator.site.insist(dc, "PUT", "/v1/kv/large", bytes(VALUE_BYTES))
    operator.site.insist(dc, "DELETE", "/v1/kv/large")
    operator.site.advance(SNAPSHOT_SECONDS)


def restore_snapshot(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Restore a new or an earlier snapshot in the running datacenter."""
    operator.save(dc)
    operator.wait_until_well(dc.cluster)
    operator.restore(dc, operator.rng.choice(dc.saved))


def restore_single_server(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Shrink an open datacenter to one server. Then delete its folder C{raft/}, and restore a snapshot."""
    shrink(operator, dc)
    saved, (server,) = operator.save(dc), dc.servers
    operator.stop(dc, [server])
    shutil.rmtree(server.directory / "raft")
    server.configuration["bootstrap_expect"] = 1
    operator.start(server)
    operator.restore(dc, saved)


def delete_raft_folder(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Delete the folder C{raft/} of one of three servers, which then gets the data from its leader."""
    operator.grow(dc, 3)
    server = operator.rng.choice(dc.servers)
    operator.stop(dc, [server])
    shutil.rmtree(server.directory / "raft")
    operator.pause()
    operator.start(server)


def rebuild_on_former_server(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Lose all servers. Delete C{raft/} at one of them, do what its doctor advises, and restore a snapshot."""
    site = operator.site
    operator.grow(dc, 3)
    saved, (server, *others) = operator.save(dc), operator.rng.sample(dc.servers, len(dc.servers))
    operator.stop(dc, dc.servers, "SIGKILL")
    for other in others:
        site.discard(dc, other)
    shutil.rmtree(server.directory / "raft")
    server.configuration["bootstrap_expect"] = 1
    operator.start(server)
    advice = " ".join(one["Action"] for one in site.insist(dc, "GET", "/v1/txconsul/diagnosis").json()["Findings"])
    site.require("no_repair_is_needed", "stop this server, delete the file 'protection'" in advice, advice)
    operator.stop(dc, [server])
    (server.directory / "protection").unlink()
    operator.start(server)
    operator.restore(dc, saved)
    for other in others:
        operator.site.send(dc, server, "PUT", f"/v1/agent/force-leave/{other.node_name}?prune")
        _forget_in_wan(operator, dc, other.node_name)


def restore_into_new_federation(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Build two empty datacenters for staging, and restore a snapshot there. The secondary needs no confirmation."""
    site, saved = operator.site, operator.save(dc.cluster.datacenters[0])
    staging = operator.new_cluster(dc.cluster.token)
    primary, secondary = (operator.new_datacenter(staging, one.name) for one in dc.cluster.datacenters)
    for each in (primary, secondary):
        operator.start_first_servers(each, 1)
    site.insist(secondary, "GET", f"/v1/catalog/nodes?dc={primary.name}")
    site.advance(10.0)
    site.clusters.remove(staging)  # it has the owners of the snapshot
    operator.restore(primary, saved)
    if secondary.name == SOURCE:  # after a promotion, the snapshot has copies of keys that the new source never had
        site.insist(primary, "PUT", f"/v1/txconsul/datacenter/confirm-primary?source={SOURCE}")
    operator.wait_until_well(staging)
    site.clusters.append(staging)
    operator.switch_off(staging)


def put_back_copy(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Copy the data directories of the stopped servers. Later, go back to these copies."""
    site, release = operator.site, dc.release
    operator.stop(dc, dc.servers)
    for server in dc.servers:
        shutil.copytree(server.directory, site.disks.root / "copies" / server.name)
    operator.start_all(dc.servers)
    operator.wait_until_well(dc.cluster)
    operator.stop(dc, dc.servers)
    for server in dc.servers:
        shutil.rmtree(server.directory)
        (site.disks.root / "copies" / server.name).rename(server.directory)
    dc.release = release
    operator.start_one_by_one(dc.servers)


def restore_on_new_servers(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Switch off all servers of a datacenter, start new ones, and restore a snapshot or the data of an old one."""
    site, saved, old, token = operator.site, operator.save(dc), dc.servers, dc.cluster.token
    if operator.rng.random() < 0.3:
        newest, path = operator.leader(dc), site.disks.root / "saved.snap"
        operator.stop(dc, old, "SIGKILL")
        _run_recover(operator, newest, f"-save={path}")
        saved = SavedSnapshot(path.read_bytes(), dc.release)
    for server in old:
        site.discard(dc, server)
    operator.pause()
    operator.start_first_servers(dc, len(old), replaces=True)
    operator.pause()
    operator.restore(dc, saved)
    dc.cluster.token = token
    operator.grow(dc, len(old))
    if not operator.is_secured:
        for server in old:
            _forget_in_wan(operator, dc, server.node_name)


def _forget_in_wan(operator: OrdinaryOperator, dc: OrdinaryDatacenter, name: str) -> None:
    for other in dc.cluster.datacenters:
        if other is not dc:
            operator.site.send(other, other.servers[0], "PUT", f"/v1/agent/force-leave/{name}.{dc.name}?wan&prune")


def _run_recover(operator: OrdinaryOperator, server: OrdinaryMachine, flag: str) -> None:
    """Run C{operator raft recover} for a stopped server."""
    words, output = ["operator", "raft", "recover", f"-data-dir={server.directory}", flag], BytesIO()
    status = dispatch(words, {}, BytesIO(), output, output, None)  # type: ignore[arg-type]  # it asks no agent
    operator.site.require("no_repair_is_needed", status == 0, f"raft recover fails: {output.getvalue().decode()}")


def recover_alone(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let one server or a read replica continue alone, by C{operator raft recover}. The others return empty."""
    operator.grow(dc, 3)
    chosen = operator.add(dc, read_replica=True) if operator.rng.random() < 0.3 else operator.rng.choice(dc.servers)
    operator.wait_until_well(dc.cluster)
    others = [server for server in dc.servers if server is not chosen]
    operator.stop(dc, [chosen, *others], "SIGKILL")
    chosen.configuration.pop("read_replica", None)
    _run_recover(operator, chosen, "-alone")
    # The manual says to wait for the chosen server. Only it can invite the others, and enough of them would bootstrap
    # before they meet it. Otherwise an operator who does not wait must lose nothing either.
    is_enough = any(1 < one.configuration.get("bootstrap_expect", 0) <= len(others) for one in others)
    if must_wait := operator.is_secured or is_enough:
        operator.start(chosen)
        operator.site.insist(dc, "GET", OWNER_KEY)
    for server in others:
        operator.empty(dc, server)
    for server in others:  # each removal has deleted the open invitations
        server.invitation = operator.invite(dc, server=True)
    operator.start_one_by_one(others if must_wait else [chosen, *others])


def recover_with_peers_file(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Write C{peers.json} at all stopped servers, perhaps for new addresses. The leader's log may be the longest."""
    site, leader = operator.site, operator.leader(dc)
    if len(dc.servers) > 1 and operator.rng.random() < 0.7:
        for server in dc.servers:
            if server is not leader:
                server.kill()
        operator.trace(f"the followers are killed, while {leader} gets writes")
        writes = [site.request(dc, leader, "PUT", f"/v1/kv/uncommitted/{number}") for number in range(UNCOMMITTED)]
        site.memory.result(DeferredList(map(Deferred.fromCoroutine, writes)))
    operator.stop(dc, [server for server in dc.servers if server.is_up])
    for server in dc.servers if operator.rng.random() < 0.5 else ():
        server.address = site.new_address()
    peers = [{"id": one.stored_id(), "address": f"{one.address}:8300", "non_voter": False} for one in dc.servers]
    for server in dc.servers:
        (server.directory / "raft" / "peers.json").write_text(json.dumps(peers))
    if operator.rng.random() < 0.5:
        operator.start_all(server for server in dc.servers if server is not leader)
        site.advance(ELECTION_SECONDS)
    operator.start_one_by_one(server for server in dc.servers if not server.is_up)


def rotate_secrets(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Replace the root certificate or the gossip keys of a secured datacenter."""
    target = operator.rng.choice(("/v1/operator/authority/rotate", "/v1/operator/keyring/rotation"))
    operator.site.insist(dc, "PUT", target)
    operator.site.advance(ROTATION_SECONDS)


def promote_secondary(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Make the secondary the primary, while the old primary runs or is off. That one then becomes a secondary."""
    old, new = dc.cluster.datacenters
    is_off = operator.rng.random() < 0.5
    if is_off:
        operator.stop(old, old.machines)
    dc.cluster.datacenters.reverse()
    for each in (new, old):
        each.saved.clear()
        for server in each.servers:
            server.configuration["primary_datacenter"] = new.name
        if each is old and is_off:
            operator.start_all(old.machines)
            continue
        for server in each.servers:
            operator.stop(each, [server])
            operator.start(server)
            wait_for_group(operator.site, each)


def accept_empty_primary(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Replace the servers of an open primary by empty ones, and run C{confirm-primary} in the secondary."""
    site, (primary, secondary) = operator.site, dc.cluster.datacenters
    old = primary.servers
    for server in old:
        site.discard(primary, server)
    primary.release = 0
    operator.found(primary, len(old), clients=0)
    for server in old:
        _forget_in_wan(operator, primary, server.node_name)
    _confirm(operator, secondary, primary)
    for each in (primary, secondary):
        each.saved.clear()


def _confirm(operator: OrdinaryOperator, dc: OrdinaryDatacenter, source: OrdinaryDatacenter) -> None:
    """Run C{confirm-primary}, when a datacenter reaches the new servers of its source."""
    wait_for_group(operator.site, dc)
    operator.site.insist(dc, "GET", f"{OWNER_KEY}?dc={source.name}")
    operator.site.insist(dc, "PUT", f"/v1/txconsul/datacenter/confirm-primary?source={source.name}")


def replace_secondary(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Give up the secondary, and found an empty one with its name. If the primary copies its keys, confirm that."""
    site, cluster = operator.site, dc.cluster
    primary, old = cluster.datacenters
    servers = old.servers
    for machine in [*old.machines]:
        site.discard(old, machine)
    if operator.is_secured:
        site.insist(primary, "DELETE", f"/v1/operator/datacenter/{old.name}")
    else:
        for server in servers:
            _forget_in_wan(operator, old, server.node_name)
    cluster.datacenters.remove(old)
    primary.saved.clear()
    operator.pause()
    operator.found(new := operator.new_datacenter(cluster, old.name), len(servers))
    if new.name == SOURCE:
        _confirm(operator, primary, new)
