"""The commands of which the manual's procedures consist, for open and for secured clusters."""

import shutil
from collections.abc import Iterable
from random import Random
from typing import Any, NamedTuple
from uuid import UUID

from simulation.ordinary.health import COPIES, RELEASES, SOURCE, wait_for_group, wait_until_well
from simulation.ordinary.machine import OrdinaryMachine
from simulation.ordinary.site import OWNER_KEY, OrdinaryCluster, OrdinaryDatacenter, OrdinarySite, SavedSnapshot
from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE

#: The log is shortened after 200 entries and a megabyte, so that new servers soon get snapshots.
SHORT_LOG: dict[str, Any] = {
    "raft_snapshot_threshold": 200,
    "raft_trailing_logs": 5,
    "raft_snapshot_interval": "5s",
    "raft_logstore": {"wal": {"segment_size_mb": 1}},
}
#: The share of new servers that get the address of one that is gone, and the same for its name.
REUSE_SHARE = 0.5


class OrdinarySetup(NamedTuple):
    """
    @ivar security: C{open}, C{acls} for an open cluster with ACLs, or C{secured}.
    @ivar sizes: the first number of servers in each datacenter.
    @ivar multiplier: C{raft_multiplier}.
    @ivar is_quick: whether servers get their votes and leave sooner than by default.
    @ivar sync_seconds: the usual duration of a sync.
    """

    security: str
    sizes: tuple[int, ...]
    multiplier: int = 1
    is_quick: bool = True
    sync_seconds: float = 0.0

    def __str__(self) -> str:
        return f"{self.security}, {'+'.join(map(str, self.sizes))}, raft_multiplier {self.multiplier}"


class OrdinaryOperator:
    """Does only what the manual says, and waits where it says so."""

    def __init__(self, site: OrdinarySite, setup: OrdinarySetup, rng: Random) -> None:
        self.site = site
        self.setup = setup
        self.rng = rng
        self.is_secured = setup.security == "secured"
        self._clusters = 0

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""
        self.site.trace(f"*> {line}")

    def pause(self) -> None:
        """Wait for less or more time than it takes to notice that an agent is gone."""
        self.site.advance(self.rng.choice((0.0, 2.0, 30.0)) * self.rng.random())

    def wait_until_well(self, cluster: OrdinaryCluster) -> None:
        """Wait until a cluster works, and has its data."""
        wait_until_well(self.site, cluster, has_acls=self.setup.security != "open")

    # ---- clusters and datacenters ----

    def new_cluster(self, token: str = "") -> OrdinaryCluster:
        """Plan a cluster. @param token: its C{initial_management}, if it has ACLs and is open; by default a new one."""
        self._clusters += 1
        cluster = OrdinaryCluster(f"cluster{self._clusters}", token or str(UUID(bytes=self.rng.randbytes(16))))
        self.site.clusters.append(cluster)
        return cluster

    def new_datacenter(self, cluster: OrdinaryCluster, name: str) -> OrdinaryDatacenter:
        """Plan a datacenter, with a DNS name that leads to its servers."""
        dc = OrdinaryDatacenter(cluster, name, f"{name}.{cluster.name}.example")
        cluster.datacenters.append(dc)
        self.point_name(dc.dns_name, dc)
        return dc

    def point_name(self, name: str, dc: OrdinaryDatacenter) -> None:
        """Let a DNS name lead to the servers that a datacenter has at any time."""
        self.site.wire.names[name] = lambda: [server.address for server in dc.servers]

    def found(self, dc: OrdinaryDatacenter, size: int, clients: int = 1, addresses: Iterable[str] = ()) -> None:
        """Start the servers and the client agents of a new datacenter. @param addresses: for its first servers."""
        self.trace(f"{dc} is founded")
        dc.next_addresses += addresses
        self.start_first_servers(dc, size)
        self.grow(dc, size)
        self.site.insist(dc, "PUT", OWNER_KEY, str(dc))
        for _ in range(clients):
            self.add(dc, server=False)

    def start_first_servers(self, dc: OrdinaryDatacenter, size: int, *, replaces: bool = False) -> None:
        """
        Start the servers that elect the first leader. In a secured cluster, that is only one.

        @param replaces: the datacenter had other servers before.
        """
        primary = dc.cluster.datacenters[0]
        if not self.is_secured:
            for server in [self.install(dc, bootstrap_expect=size) for _ in range(size)]:
                self.start(server)
        elif dc is primary:
            self.start(first := self.install(dc, secure=True))
            path = first.directory / MANAGEMENT_TOKEN_FILE
            self.site.wait(lambda: "" if path.exists() else f"{first} has written no management token")
            dc.cluster.token = path.read_text().strip()
            del first.configuration["secure"]
        else:
            body = {"Role": "datacenter", "Datacenter": dc.name, "Replace": replaces}
            invitation = self.site.insist(primary, "PUT", "/v1/invitation", body).json()["Invitation"]
            first = self.install(dc)
            first.invitation = invitation
            self.start(first)
        self.site.insist(dc, "GET", "/v1/catalog/nodes")

    def switch_off(self, cluster: OrdinaryCluster) -> None:
        """Switch all machines of a cluster off for good."""
        for dc in cluster.datacenters:
            for machine in [*dc.machines]:
                self.site.discard(dc, machine)
        self.site.clusters.remove(cluster)

    # ---- machines ----

    def install(self, dc: OrdinaryDatacenter, server: bool = True, **settings: object) -> OrdinaryMachine:
        """Set up a machine. A server may get the address or the name of one that is gone."""
        site, address = self.site, self.site.new_address()
        configuration = self._configuration(dc, server) | settings
        if server and dc.next_addresses:
            address = dc.next_addresses.pop()
        elif server and (free := dc.free_addresses or site.free_addresses) and self.rng.random() < REUSE_SHARE:
            address = free.pop()
        if server and site.free_names and self.rng.random() < REUSE_SHARE:
            configuration["node_name"] = site.free_names.pop()
        dc.machines.append(machine := site.new_machine(address, configuration))
        return machine

    def _configuration(self, dc: OrdinaryDatacenter, server: bool) -> dict[str, Any]:
        cluster, setup = dc.cluster, self.setup
        keys: dict[str, Any] = {"datacenter": dc.name, "server": server, "retry_join": [dc.dns_name]}
        keys["performance"] = {"raft_multiplier": setup.multiplier}
        if setup.is_quick:
            keys["performance"]["leave_drain_time"] = "1s"
            keys["autopilot"] = {"server_stabilization_time": "1s"}
        if server:
            keys |= SHORT_LOG
        if server and len(cluster.datacenters) > 1:
            keys["retry_join_wan"] = [other.dns_name for other in cluster.datacenters if other is not dc]
        if server and dc.name != SOURCE:
            keys["kv_replication"] = [{"prefix": RELEASES, "destination": COPIES, "source_datacenter": SOURCE}]
        if not self.is_secured:
            keys |= {"primary_datacenter": cluster.datacenters[0].name, "server_rejoin_age_max": "8760h"}
        elif server and dc.name != SOURCE:  # the cluster's own token for replication may not read keys
            keys["kv_replication"][0]["token"] = cluster.token
        if setup.security == "acls":
            tokens = dict.fromkeys(("initial_management", "agent", "replication"), cluster.token)
            keys["acl"] = {
                "enabled": True,
                "default_policy": "deny",
                "enable_token_replication": True,
                "tokens": tokens,
            }
        return keys

    def add(self, dc: OrdinaryDatacenter, server: bool = True, **settings: object) -> OrdinaryMachine:
        """Start another agent in a running datacenter. A server has the others' C{bootstrap_expect}, unless it is 1."""
        expected = dc.servers[0].configuration.get("bootstrap_expect", 0)
        if server and expected > 1 and not settings:
            settings = {"bootstrap_expect": expected}
        invitation = self.invite(dc, server)
        machine = self.install(dc, server, **settings)
        machine.invitation = invitation
        self.start(machine)
        return machine

    def invite(self, dc: OrdinaryDatacenter, server: bool) -> str:
        """Create an invitation; empty in an open cluster."""
        if not self.is_secured:
            return ""
        body = {"Role": "server" if server else "client"}
        return str(self.site.insist(dc, "PUT", "/v1/invitation", body).json()["Invitation"])

    def grow(self, dc: OrdinaryDatacenter, size: int) -> None:
        """Add servers until there are so many, and wait for their votes."""
        while len(dc.servers) < size:
            self.add(dc)
        wait_for_group(self.site, dc)

    def start(self, machine: OrdinaryMachine) -> None:
        """Start an agent."""
        self.trace(f"{machine} starts")
        machine.start()

    def start_all(self, machines: Iterable[OrdinaryMachine]) -> None:
        """Start agents in any order, at about the same time."""
        machines = [*machines]
        for machine in self.rng.sample(machines, len(machines)):
            self.start(machine)
            self.site.advance(self.rng.choice((0.0, 0.0, 2.0)))

    def start_one_by_one(self, machines: Iterable[OrdinaryMachine]) -> None:
        """Start agents in any order. The earlier ones may have elected a leader before the next one starts."""
        machines = [*machines]
        for machine in self.rng.sample(machines, len(machines)):
            self.start(machine)
            self.pause()

    def stop(self, dc: OrdinaryDatacenter, machines: Iterable[OrdinaryMachine], how: str = "SIGTERM") -> None:
        """Stop agents at the same time. @param how: C{SIGTERM}, C{SIGKILL} or C{leave}."""
        machines = [*machines]
        for machine in machines:
            self.trace(f"{machine} stops by {how}")
            if how == "leave":
                self.site.send(dc, machine, "PUT", "/v1/agent/leave")
            elif how == "SIGKILL":
                machine.kill()
            else:
                machine.stop().addErrback(self.site.failed)
        self.site.wait(lambda: ", ".join(f"{one} still runs" for one in machines if one.is_up))

    def cut_off(self, machine: OrdinaryMachine) -> None:
        """Take a machine off the network, until L{reconnect}."""
        self.trace(f"{machine} loses its network")
        self.site.cut_off(machine)

    def reconnect(self) -> None:
        """Give all machines their network back."""
        self.trace("the network is back")
        self.site.memory.mend()

    def retire(self, dc: OrdinaryDatacenter, machine: OrdinaryMachine, how: str = "leave") -> None:
        """
        Take a machine out of its datacenter for good.

        If a server has left, any cluster may reuse its address and its name. Otherwise gossip needs minutes to give it
        up in the WAN pool, so only its address is reused, and only in its datacenter.
        """
        self.stop(dc, [machine], how)
        self.site.discard(dc, machine)
        if self.is_secured or how != "leave":
            self.remove(dc, machine)
        wait_for_group(self.site, dc)
        if machine.is_server and how == "leave":
            self.site.free_addresses.append(machine.address)
            self.site.free_names.append(machine.node_name)
        elif machine.is_server:
            dc.free_addresses.append(machine.address)

    def remove(self, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> None:
        """Run C{remove-agent} for an agent that has stopped; in an open cluster, C{force-leave}."""
        self.trace(f"{machine} is removed")
        if self.is_secured:
            self.site.insist(dc, "DELETE", f"/v1/operator/agent/{machine.node_name}")
            self.site.wait(lambda: self._unfinished_removal(dc))
        else:
            self.site.insist(dc, "PUT", f"/v1/agent/force-leave/{machine.node_name}")

    def _unfinished_removal(self, dc: OrdinaryDatacenter) -> str:
        status = self.site.insist(dc, "GET", "/v1/operator/authority").json()
        names = ("Removing", "Distrusting", "UnconfirmedDatacenters")
        return ", ".join(f"{name} of {dc} is {status[name]}" for name in names if status[name])

    def empty(self, dc: OrdinaryDatacenter, machine: OrdinaryMachine) -> None:
        """Give a stopped agent an empty data directory. In a secured cluster, it is removed and invited again."""
        self.trace(f"{machine} gets an empty data directory")
        shutil.rmtree(machine.directory)
        if machine.configuration.get("bootstrap_expect") == 1:
            del machine.configuration["bootstrap_expect"]
        if self.is_secured:
            self.remove(dc, machine)
            machine.invitation = self.invite(dc, machine.is_server)

    def leader(self, dc: OrdinaryDatacenter) -> OrdinaryMachine:
        """Return the leader of a datacenter whose servers all belong to the Raft group."""
        group = self.site.insist(dc, "GET", "/v1/operator/raft/configuration").json()["Servers"]
        leading = [server["ID"] for server in group if server["Leader"]]
        return next((server for server in dc.servers if server.stored_id() in leading), dc.servers[0])

    # ---- data ----

    def save(self, dc: OrdinaryDatacenter) -> SavedSnapshot:
        """Save a snapshot, and keep it."""
        self.trace(f"a snapshot of {dc} is saved")
        dc.saved.append(SavedSnapshot(self.site.insist(dc, "GET", "/v1/snapshot").body, dc.release))
        return dc.saved[-1]

    def restore(self, dc: OrdinaryDatacenter, saved: SavedSnapshot) -> None:
        """Restore a snapshot."""
        self.trace(f"a snapshot is restored in {dc}")
        self.site.insist(dc, "PUT", "/v1/snapshot", saved.archive)
        dc.release = saved.release
