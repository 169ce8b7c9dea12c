"""Steps that replace, restart, move and switch off machines."""

import shutil

from simulation.ordinary.health import wait_for_group
from simulation.ordinary.machine import OrdinaryMachine
from simulation.ordinary.operator import OrdinaryOperator
from simulation.ordinary.site import OrdinaryDatacenter
from simulation.secured.deployment import DAY

#: While agents run, clocks are stepped by so many days at a time. Then a secured one renews its certificate so soon.
STEP_DAYS, RENEWAL_SECONDS = 14.0, 30.0


def _way_to_stop(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> str:
    """Choose how a server ends. One of two must leave, or the other has no quorum."""
    return operator.rng.choice(("leave", "leave", "SIGTERM", "SIGKILL")) if len(dc.servers) > 2 else "leave"


# ---- other servers ----


def replace_one_by_one(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Replace each running server by a new machine, which starts before or after the old one ends."""
    size = len(dc.servers)
    for old in operator.rng.sample(dc.servers, size):
        # Two servers have no majority without one of them, and a single one has the only copy.
        if size < 3 or operator.rng.random() < 0.5:
            operator.grow(dc, size + 1)
        operator.retire(dc, old, _way_to_stop(operator, dc))
        operator.grow(dc, size)


def replace_at_once(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Add as many servers as there are, and then let the old ones leave."""
    old = dc.servers
    operator.grow(dc, 2 * len(old))
    for server in old:
        operator.retire(dc, server)


def shrink(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let all servers but one leave. A single server first gets a second one."""
    operator.grow(dc, 2)
    for server in operator.rng.sample(dc.servers, len(dc.servers) - 1):
        operator.retire(dc, server)


def grow(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Grow to three servers, after shrinking if there are three."""
    if len(dc.servers) > 1:
        shrink(operator, dc)
    operator.grow(dc, 3)


def empty_each_server(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let each server leave and return with an empty data directory, the leader last, as for another Raft backend."""
    operator.grow(dc, 3)
    for server in _leader_last(operator, dc):
        operator.stop(dc, [server], "leave")
        operator.empty(dc, server)
        operator.start(server)
        wait_for_group(operator.site, dc)


def use_read_replica(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Add a read replica, restart it, and add another. While it is stopped, it may lose its data or all its voters."""
    replica = operator.add(dc, read_replica=True)
    operator.wait_until_well(dc.cluster)
    operator.stop(dc, [replica])
    if operator.rng.random() < 0.3:
        replace_one_by_one(operator, dc)
        operator.empty(dc, replica)
    elif operator.rng.random() < 0.5:
        shutil.rmtree(replica.directory / "raft")
    operator.pause()
    operator.start(replica)
    operator.wait_until_well(dc.cluster)
    second = operator.add(dc, read_replica=True)
    operator.wait_until_well(dc.cluster)
    for machine in (replica, second):
        operator.retire(dc, machine)


def change_role(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Restart one of four voters as a read replica, and then as a voter again."""
    operator.grow(dc, 4)  # with three, autopilot may keep its vote
    server = operator.rng.choice(dc.servers)
    server.configuration.pop("bootstrap_expect", None)  # a read replica may not have it
    for is_replica in (True, False):
        operator.stop(dc, [server])
        server.configuration["read_replica"] = is_replica
        operator.start(server)
        operator.wait_until_well(dc.cluster)
    operator.retire(dc, operator.rng.choice(dc.servers))


def rebuild_or_rename(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let an agent return with a new ID, or in an open cluster with a new name."""
    # The manual lets a server lose its data only beside a majority, and a secured agent's certificate has its name.
    machine = operator.rng.choice(dc.machines if len(dc.servers) > 2 else dc.clients)
    operator.stop(dc, [machine], operator.rng.choice(("leave", "SIGTERM")))
    operator.pause()
    if operator.is_secured or operator.rng.random() < 0.5:
        operator.empty(dc, machine)
    else:
        machine.configuration["node_name"] = f"{machine.name}-{machine.runs}"
    operator.start(machine)


def start_client_from_image(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Start a client agent from the image of a machine that has run a server, with only its folder C{raft/} left."""
    server = operator.rng.choice(dc.servers)
    client = operator.install(dc, server=False)
    shutil.copytree(server.directory / "raft", client.directory / "raft")
    shutil.copy(server.directory / "format", client.directory)
    operator.start(client)
    operator.wait_until_well(dc.cluster)
    operator.retire(dc, client)


# ---- restarts ----


def _leader_last(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> list[OrdinaryMachine]:
    leader = operator.leader(dc)
    return sorted(dc.servers, key=lambda server: server is leader)


def restart_one(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Restart any agent, with or without leaving, and perhaps at a new address."""
    machine = operator.rng.choice(dc.machines)
    operator.stop(dc, [machine], operator.rng.choice(("leave", "SIGTERM", "SIGKILL")))
    operator.pause()
    if operator.rng.random() < 0.3:
        machine.address = operator.site.new_address()
    operator.start(machine)


def restart_in_turn(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Restart one agent at a time, as for an upgrade: the servers with the leader last, then the client agents."""
    operator.save(dc)
    for machine in [*_leader_last(operator, dc), *dc.clients]:
        operator.stop(dc, [machine])
        operator.start(machine)
        wait_for_group(operator.site, dc)


def restart_all(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Stop all agents together, and start them again."""
    operator.stop(dc, dc.machines, operator.rng.choice(("SIGTERM", "SIGKILL")))
    operator.pause()
    operator.start_all(dc.machines)


def restart_at_other_addresses(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Stop all servers, or let them leave one by one. Their addresses are then handed out anew, as to containers."""
    site, rng, servers = operator.site, operator.rng, dc.servers
    if rng.random() < 0.5:
        for server in rng.sample(servers, len(servers)):
            operator.stop(dc, [server], "leave")
    else:
        operator.stop(dc, servers)
    addresses = [*(server.address for server in servers), site.new_address()]
    for server in servers:
        site.wire.release(server.address)
    for server, address in zip(servers, rng.sample(addresses, len(servers)), strict=True):
        server.address = address
    operator.pause()
    operator.start_all(servers)


def recreate_container(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let a server return at once with its data, but under a new name and at a new address. Then restart another."""
    site = operator.site
    operator.grow(dc, 3)
    server, other = operator.rng.sample(dc.servers, 2)
    former_name = server.node_name
    operator.stop(dc, [server])
    server.configuration["node_name"], server.address = f"{server.name}-{server.runs}", site.new_address()
    operator.start(server)
    site.advance(30.0)
    operator.wait_until_well(dc.cluster)
    site.insist(dc, "PUT", f"/v1/agent/force-leave/{former_name}")
    operator.stop(dc, [other])
    operator.wait_until_well(dc.cluster)
    operator.start(other)


def move_peers_of_cut_off_server(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Cut off a server, and restart the others at new addresses. It finds them by their DNS name afterwards."""
    operator.grow(dc, 3)
    cut, *others = operator.rng.sample(dc.servers, len(dc.servers))
    operator.cut_off(cut)
    operator.site.advance(40.0)
    for server in others:
        operator.stop(dc, [server])
        server.address = operator.site.new_address()
        operator.start(server)
        operator.site.advance(20.0)
    operator.reconnect()


def transfer_leadership(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Let another server lead."""
    operator.grow(dc, 3)
    operator.site.insist(dc, "POST", "/v1/operator/raft/transfer-leader")


def move_data_directory(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Copy the data directory of a stopped server to a new machine, which takes its place."""
    site, old = operator.site, operator.rng.choice(dc.servers)
    operator.stop(dc, [old])
    new = site.new_machine(site.new_address(), old.configuration | {"node_name": old.node_name})
    shutil.copytree(old.directory, new.directory)
    site.discard(dc, old)
    dc.machines.append(new)
    operator.pause()
    operator.start(new)


# ---- weeks ----


def switch_one_off_for_weeks(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Switch off a client agent or one of three servers, while the others go on."""
    # With fewer servers no majority would go on; switch_all_off_for_weeks has that.
    machine = operator.rng.choice(dc.machines if len(dc.servers) > 2 else dc.clients)
    operator.stop(dc, [machine])
    for _ in range(operator.rng.randint(1, 3)):
        operator.trace(f"{STEP_DAYS:.0f} days pass")
        operator.site.step_clocks(STEP_DAYS * DAY)
        operator.site.advance(RENEWAL_SECONDS)
        operator.wait_until_well(dc.cluster)
    if operator.rng.random() < 0.5:
        replace_others(operator, dc, machine)
    operator.start(machine)


def replace_others(operator: OrdinaryOperator, dc: OrdinaryDatacenter, absent: OrdinaryMachine) -> None:
    """Replace all servers but one that is off."""
    for old in [server for server in dc.servers if server is not absent]:
        operator.grow(dc, len(dc.servers) + 1)
        operator.retire(dc, old)


def switch_all_off_for_weeks(operator: OrdinaryOperator, dc: OrdinaryDatacenter) -> None:
    """Switch off all machines of all datacenters."""
    for each in dc.cluster.datacenters:
        operator.stop(each, each.machines)
    operator.site.step_clocks(operator.rng.uniform(14.0, 60.0) * DAY)
    operator.start_all(machine for each in dc.cluster.datacenters for machine in each.machines)
