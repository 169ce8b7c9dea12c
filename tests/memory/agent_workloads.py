"""Workloads with agents that come and go."""

from functools import partial

from tests.memory.churn import Churn
from tests.memory.workloads import NODE
from txconsul.testing import MemoryAgent
from txconsul.testing.clock import SimulatedClock

#: The settings that new agents take from the others.
_SHARED = ("primary_datacenter", "gossip_wan")


def _start(churn: Churn, kind: str, invitation: str = "", **configuration: object) -> MemoryAgent:
    """Start an agent with a new name and address. It is killed after the workload."""
    number, churn.visitors = churn.visitors, churn.visitors + 1
    shared = {key: churn.agent.configuration[key] for key in _SHARED if key in churn.agent.configuration}
    node_id, address = f"00000000-0000-4000-8000-{number:012}", f"10.9.{number // 250}.{number % 250 + 1}"
    agent = MemoryAgent(churn.cluster, f"{kind}-{churn.name}", address, node_id, shared | configuration)
    agent.invitation = invitation
    agent.start()
    _keep_timers(churn, agent)
    churn.cluster.until(lambda: agent.agent is not None, 60)
    churn.departed.append(agent._service)
    churn.later(partial(_end, churn, agent))
    return agent


def _keep_timers(churn: Churn, agent: MemoryAgent) -> None:
    """Keep what an agent's timers refer to. After its end, that would count as the garbage of the other agents."""
    call_later = agent._clock.callLater

    def keep(delay, function, *arguments, **keywords):
        if agent.is_up:
            churn.departed.append((function, arguments))
        return call_later(delay, function, *arguments, **keywords)

    agent._clock.callLater = keep


def _end(churn: Churn, agent: MemoryAgent) -> None:
    """Kill an agent. The simulated clock would keep it until its last timer is due."""
    agent.kill()
    for call in agent._clock.getDelayedCalls():
        if call.active():  # a coroutine that is freed meanwhile may cancel its timer
            churn.departed.append((call.function, call.arguments))
            call.cancel()
    agent._clock._clock = SimulatedClock()  # for the timers that its coroutines start when they are collected
    if churn.cluster.wire.is_up(agent.name):  # the wire keeps the last process of each host, with that clock
        churn.departed.append(agent._network)
        churn.cluster.wire.host(agent.name, agent.address).kill()


def _wait_for_node(churn: Churn, agent: MemoryAgent, exists: bool = True) -> None:
    """Wait for the node's gossip check. A node that dies without one looks like an external node, and stays."""
    churn.cluster.until(lambda: bool(churn.ok("GET", f"health/node/{agent.name}")) == exists, 60)


def _is_in_raft(churn: Churn, agent: MemoryAgent, is_voter: bool = True) -> bool:
    servers = churn.ok("GET", "operator/raft/configuration")["Servers"]
    return any(server["Node"] == agent.name and server["Voter"] == is_voter for server in servers)


def clients(churn: Churn) -> None:
    """Three client agents join. One leaves, one fails and is forced to leave, and one just fails."""
    agents = [_start(churn, kind) for kind in ("leaving", "forced", "failing")]
    for agent in agents:
        churn.ok("PUT", f"agent/join/{agent.address}")
        churn.ok("PUT", "agent/service/register", {"Name": "web-$"}, at=agent)
        _wait_for_node(churn, agent)
        churn.wait("health/service/web-$", "kv/$", at=agent)
    agents[1].kill()
    agents[2].kill(silent=True)
    churn.ok("PUT", "agent/leave", at=agents[0])
    churn.ok("PUT", f"agent/force-leave/{agents[1].name}")


def servers(churn: Churn) -> None:
    """A server joins and leaves. A read replica fails, and is removed from Raft."""
    server = _start(churn, "server", server=True, retry_join=["server1"])
    replica = _start(churn, "replica", server=True, read_replica=True, retry_join=["server1"])
    churn.cluster.until(lambda: _is_in_raft(churn, server) and _is_in_raft(churn, replica, is_voter=False), 60)
    replica.kill()
    churn.ok("DELETE", f"operator/raft/peer?id={replica.node_id}")
    churn.ok("PUT", f"agent/force-leave/{replica.name}")
    churn.ok("PUT", "agent/leave", at=server)


def datacenters(churn: Churn) -> None:
    """The server of a new datacenter joins, responds to a request, and fails."""
    name = f"dc-{churn.name}"
    server = _start(churn, "far", server=True, bootstrap=True, datacenter=name, retry_join_wan=["server1"])
    churn.cluster.until(lambda: server.leads and name in churn.ok("GET", "catalog/datacenters"), 60)
    churn.read(f"catalog/nodes?dc={name}")
    churn.cluster.advance(1)


def invited_clients(churn: Churn) -> None:
    """Two client agents join with one invitation. One is removed, and the other one just fails."""
    invitation = churn.ok("PUT", "invitation", {"Role": "client", "Uses": 3, "TakeOverAfter": "1m"})
    removed, failing = (_start(churn, kind, invitation["Invitation"]) for kind in ("removed", "failing"))
    for agent in (removed, failing):
        _wait_for_node(churn, agent)
    churn.ok("DELETE", f"operator/agent/{removed.name}")
    _wait_for_node(churn, removed, exists=False)
    churn.ok("DELETE", f"invitation/{invitation['ID']}")
    churn.ok("PUT", "invitation", {"Role": "client"})


def invited_servers(churn: Churn) -> None:
    """A server joins with an invitation, and is removed."""
    server = _start(churn, "server", churn.ok("PUT", "invitation", {"Role": "server"})["Invitation"], server=True)
    churn.cluster.until(lambda: _is_in_raft(churn, server), 60)
    churn.ok("DELETE", f"operator/agent/{server.name}")
    _wait_for_node(churn, server, exists=False)
    churn.cluster.advance(5)


def invited_datacenters(churn: Churn) -> None:
    """A datacenter joins with an invitation, fails, and is given up."""
    name = f"dc-{churn.name}"
    invitation = churn.ok("PUT", "invitation", {"Role": "datacenter", "Datacenter": name})["Invitation"]
    server = _start(churn, "far", invitation, server=True, datacenter=name)
    churn.cluster.until(lambda: server.leads and name in churn.ok("GET", "catalog/datacenters"), 60)
    server.kill()
    churn.ok("DELETE", f"operator/datacenter/{name}")
    churn.cluster.advance(5)


def rotations(churn: Churn) -> None:
    """Replace the root of the agents' authority, the gossip keys, and the mesh's key."""
    churn.ok("PUT", "operator/authority/rotate?distrust")
    churn.cluster.advance(5)
    churn.ok("PUT", "operator/keyring/rotation")
    churn.ok("PUT", "connect/ca/rotation")
    churn.ok("PUT", "connect/ca/distrust", {"RootID": churn.ok("GET", "connect/ca/rotation")["ActiveRootID"]})
    churn.cluster.advance(6)


def leaders(churn: Churn) -> None:
    """Compare the states, restore a snapshot and transfer the leadership, while blocking queries wait."""
    churn.ok("PUT", "catalog/register", NODE)
    churn.wait("health/service/web-$", "catalog/nodes?cached", "kv/$")
    churn.ok("PUT", "txconsul/verify-state")
    archive = churn.ok("GET", "snapshot")
    churn.ok("PUT", "snapshot", archive)
    churn.ok("POST", "operator/raft/transfer-leader")
    churn.ok("PUT", "catalog/deregister", {"Node": "node-$"})


WORKLOADS = [clients, servers, datacenters]
SECURED_WORKLOADS = [invited_clients, invited_servers, invited_datacenters, rotations]
