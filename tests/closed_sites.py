"""A secured office and sites that only dial out, in memory."""

from tests.agent.secure.federation import SecuredDatacentersTestCase


class ClosedSitesTestCase(SecuredDatacentersTestCase):
    """The office is dc1, and is open. The sites dc2, dc3 and so on are behind NAT, and have C{dial_out}."""

    def start_sites(self, sites=1, servers=1, clients=0, **configuration):
        """Start the office and the sites, wait until writes between all of them work, and return the cluster."""
        names = [f"dc{number}" for number in range(2, sites + 2)]
        cluster = self.federate(1 + sites, servers, clients, dial_out=names, **configuration)
        self.wait_for_links("dc1", *names)
        return cluster

    def cut_off(self, datacenter):
        """Drop all packets between a datacenter and the others, until C{self.cluster.mend()}."""
        inside = {agent.name for agent in self.agents(datacenter)}
        self.cluster.part(inside, self.cluster.agents.keys() - inside)
