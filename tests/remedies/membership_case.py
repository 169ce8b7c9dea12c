"""An operator who adds, removes and moves agents in memory, as a text says."""

import re
from functools import partial

from tests.remedies.following import Following
from txconsul.agent.server.peers_file import PeersFile, PeersFileServer
from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE
from txconsul.testing import memory_agent


class Membership(Following):
    """What an operator does for these remedies. A step is taken only if the text has it."""

    is_secured = False

    def begin(self, servers, clients=1, **more):
        self.start(servers, clients, **more)
        self.acknowledge()

    def add(self, *, server=True):
        """Add a machine that is set up like the first server."""
        agent = self.cluster.add(server=server)
        if not self.is_secured:
            agent.configuration["tls"], agent.wall_offset = self.leader.configuration["tls"], self.leader.wall_offset
        return agent

    def empty(self, agent):
        agent.kill()
        agent.rebuild(f"{agent.node_id[:-4]}{agent.runs:04}")

    def start_empty(self, agent, text, at, *, is_known=True):
        """Start an agent with an empty data directory and the settings of a text. Run its commands at an agent."""
        self.assertRegex(text, "move its data directory|an empty data directory")
        if is_known and "remove-agent" in text:
            self.command(at, "operator", "remove-agent", agent.node_name)
        self.empty(agent)
        self.start_new(agent, text, at)

    def start_new(self, agent, text, at):
        if re.search("invite create|new invitation", text):
            agent.invitation = self.command(at, "invite", "create", *["-server"] * agent.is_server).split()[0]
        if "without -secure" in text:
            agent.configuration.pop("secure", None)
        if "neither bootstrap nor bootstrap_expect" in text:
            agent.configuration.pop("bootstrap_expect", None)
        if "retry_join" in text and not self.is_secured:
            agent.configuration["retry_join"] = [at.address]
        agent.start()
        self.cluster.advance(3)

    def found_own_cluster(self, agent):
        """Start an empty server, so that it leads a cluster of its own."""
        agent.configuration |= {"secure": True} if self.is_secured else {"bootstrap_expect": 1, "retry_join": []}
        agent.invitation = ""
        if is_apart := self.is_secured and agent.configuration.get("retry_join"):  # or else it finds the others
            self.cluster.part([agent.name], [name for name in self.cluster.agents if name != agent.name])
        agent.start()
        self.cluster.until(lambda: agent.leads and (not self.is_secured or MANAGEMENT_TOKEN_FILE in agent.files))
        if is_apart:
            self.cluster.mend()

    def recover(self, server):
        """Start a server as after C{operator raft recover -alone}."""
        peers = PeersFile(self.folder)
        peers.write([PeersFileServer(server.node_id, f"{server.address}:8300")])
        patch = self.patch(memory_agent, "Stores", partial(memory_agent.Stores, recovery=peers))
        server.start()
        patch.restore()
        self.cluster.until(lambda: server.leads)

    def reports(self, agent, lost):
        """Return whether a finding of an agent's doctor names another agent."""
        return lost.name in str(self.findings(agent))

    def assertRepaired(self, *but):
        """Assert that no doctor has a finding other than these, and that the cluster is unharmed."""
        for agent in [agent for agent in self.cluster.agents.values() if agent.is_up]:
            end = self.cluster.clock.now + 120
            while found := [one for one in self.findings(agent) if one["Problem"] not in but]:
                self.assertLess(self.cluster.clock.now, end, (agent, found))
                self.cluster.advance(5)
        self.assertUnharmed()
