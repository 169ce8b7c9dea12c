"""Looks at the control connections of agents in memory."""

from twisted.internet.defer import Deferred

from tests.closed_sites import ClosedSitesTestCase
from tests.net.protocols import Side
from txconsul.agent.dial_out.messages import MessageReader, encode_message
from txconsul.rpc.dialer import Peer
from txconsul.rpc.server_port_protocols import FirstByte


def dial_out_of(agent):
    return agent.agent._cluster.dial_out


def links_of(agent):
    """The status of a server's control connections, by the name of the other server."""
    return {link.node: link for link in dial_out_of(agent).status().servers}


def connected(agent):
    """The servers of other datacenters with which a server has a control connection."""
    return {name for name, link in links_of(agent).items() if link.is_connected}


def control_connections(server):
    """The number of control connections at a server's port."""
    return sum(connection.kind == FirstByte.CONTROL for connection in server.agent.delegate.port.port.connections)


class LinkTestCase(ClosedSitesTestCase):
    def writes(self, agent, datacenter, key="a"):
        """Whether a write through an agent succeeds."""
        headers = {"X-Consul-Token": self.cluster.management_token}
        return agent.ask("PUT", f"/v1/kv/{key}?dc={datacenter}", b"x", headers).status == 200

    def wait_until(self, condition, seconds=60):
        """Wait for a condition that may make requests, and return the seconds until the check that has found it."""
        began = self.cluster.clock.now
        while (waited := self.cluster.clock.now - began) <= seconds:
            if condition():
                return waited
            self.cluster.advance(0.5)
        raise self.failureException(f"the condition is false after {seconds} s")

    def wan_statuses(self, agent):
        """The status of each member of the WAN pool: 1 is alive, and 4 failed."""
        headers = {"X-Consul-Token": self.cluster.management_token}
        members = agent.ask("GET", "/v1/agent/members?wan=1", b"", headers).json()
        return {member["Name"]: member["Status"] for member in members}

    def say(self, agent, server, *messages):
        """Open a control connection with an agent's certificate, send messages one by one, and return the responses."""
        side, peer = Side(), Peer(server.name, f"{server.address}:8300", server.configuration["datacenter"])
        self.cluster.result(agent.agent._cluster.dialer.dial(peer, FirstByte.CONTROL, side))
        for message in messages:
            side.transport.write(encode_message(message))
            self.cluster.advance(0.1)
        side.transport.abortConnection()
        return [*MessageReader().read(side.data)]

    def connect(self, agent, target):
        """Return a new connection from an agent to a target."""
        side = Side()
        self.cluster.result(Deferred.fromCoroutine(dial_out_of(agent).connect(target, side)))
        return side
