"""Checks that the proxies of all agents would accept each other's certificates."""

from datetime import UTC, datetime
from functools import lru_cache

from cryptography import x509
from OpenSSL import crypto

from txconsul.testing.memory_agent import BEGAN_UTC


@lru_cache(1024)
def chain_problem(chain: str, roots: tuple[str, ...], minute: int) -> str:
    """Why OpenSSL refuses a leaf certificate with its chain, at the end of a minute since 1970; or empty."""
    leaf, *others = x509.load_pem_x509_certificates(chain.encode())
    store = crypto.X509Store()
    store.set_time(datetime.fromtimestamp(60 * (minute + 1), UTC))
    for pem in roots:
        store.add_cert(crypto.load_certificate(crypto.FILETYPE_PEM, pem.encode()))
    convert = crypto.X509.from_cryptography
    try:
        crypto.X509StoreContext(store, convert(leaf), [convert(other) for other in others]).verify_certificate()
    except crypto.X509StoreContextError as error:
        return str(error)
    return ""


class MeshTrust:
    """
    One imagined proxy at each agent of a L{MemoryCluster}. As a real one, it keeps its last certificate and
    roots while its agent does not respond.

    @ivar leaves: by agent name, the last chain.
    @ivar roots: by agent name, the last response with roots.
    """

    def __init__(self, cluster, token=""):
        self._cluster = cluster
        self.agents = list(cluster.agents.values())
        self.leaves, self.roots = {}, {}
        self._headers = {"X-Consul-Token": token}
        self._count = 0

    def check(self, *, fresh=False):
        """
        Verify each agent's leaf certificate against the roots of each agent.

        @param fresh: also a certificate that each agent requests now, as for a proxy that starts.
        @raise AssertionError: one is refused, or a new one cannot be had.
        """
        running = [agent for agent in self.agents if agent.is_up]
        chains = []
        for agent in running:
            if (response := self._get(agent, "leaf/web")).status == 200:
                self.leaves[agent.name] = response.json()["CertPEM"]
            if fresh:
                self._count += 1
                response = self._get(agent, f"leaf/new{self._count}")
                assert response.status == 200, f"{agent.name} gets no certificate: {response.body}"
                chains.append((agent.name, response.json()["CertPEM"]))
        for agent in running:
            if (response := self._get(agent, "roots")).status == 200:
                self.roots[agent.name] = response.json()
        minute = int((BEGAN_UTC + self._cluster.clock.now + running[0].wall_offset) // 60)
        for name, chain in (*self.leaves.items(), *chains):
            for other, roots in self.roots.items():
                problem = chain_problem(chain, tuple(root["RootCert"] for root in roots["Roots"]), minute)
                assert not problem, f"a proxy at {other} refuses one at {name}: {problem}"

    def watch(self, seconds, step=2.0):
        """Let the time pass, with a check after each step."""
        cluster = self._cluster
        end = cluster.clock.now + seconds
        while cluster.clock.now < end:
            cluster.advance(step)
            self.check()

    def forget(self, agents):
        """The proxies of these agents have stopped."""
        for agent in agents:
            if agent in self.agents:
                self.agents.remove(agent)
                self.leaves.pop(agent.name, None)
                self.roots.pop(agent.name, None)

    def active_roots(self):
        """The IDs of the active roots, at the last check."""
        return {roots["ActiveRootID"] for roots in self.roots.values()}

    def _get(self, agent, path):
        return agent.ask("GET", f"/v1/agent/connect/ca/{path}", b"", self._headers)
