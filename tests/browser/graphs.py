"""What the tests of the topology and the routing look for."""

from tests.browser.shared_agents import SharedAgentsTestCase

#: The name and the label of each edge, as a screen reader says them.
SPOKEN = """
const text = [...document.querySelectorAll(".graph-spoken")].map((one) => one.textContent).join("");
return text.split(" Leads to ").slice(1).map((edge) => edge.slice(0, -1)).sort();
"""


class GraphTestCase(SharedAgentsTestCase):
    """A window on shared agents that reads the edges of graphs."""

    def leads_to(self, *edges: str) -> None:
        """Wait for exactly these edges."""
        self.assertEventually(lambda: self.browser.execute_script(SPOKEN), sorted(edges))

    def topology(self, name: str, *edges: str) -> None:
        """Open a service's topology, and wait for exactly these edges."""
        self.open(f"dc1/services/{name}/topology")
        self.leads_to(*edges)

    def routing(self, name: str, *edges: str) -> None:
        """Open the routing of a name, and wait for exactly these edges."""
        self.open(f"dc1/routing-config/{name}")
        self.leads_to(*edges)
