"""What users of the federation must be able to do, and what the doctor must say."""

from collections.abc import Collection, Iterable, Iterator
from itertools import count

from simulation.members import datacenter_of
from simulation.secured.deployment import SecuredDeployment
from simulation.years.proxies import LEAF, SimulatedSidecar, verification_error
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import MemoryAgent


class FederationUsers:
    """
    Each method returns the first thing that is wrong, or an empty string.

    @ivar sidecars: one at each client agent, and one at a server of each datacenter.
    """

    def __init__(self, deployment: SecuredDeployment) -> None:
        self._deployment = deployment
        hosts = {(datacenter_of(agent), agent.is_server): agent for agent in deployment.members}
        self.sidecars = [SimulatedSidecar(deployment, agent) for agent in hosts.values()]
        self._numbers = count()

    def problem(self) -> str:
        """Write at each usable agent to each datacenter, and verify the sidecars' certificates and new ones."""
        return (
            self.distrust() or self._other_root() or self._deployment.problem() or next(self._new_leaf_problems(), "")
        )

    def _other_root(self) -> str:
        first, *others = self._usable_sidecars()
        differing = (one.agent.name for one in others if one.active_root != first.active_root)
        return next((f"{name} has another active root than {first.agent.name}" for name in differing), "")

    def _usable_sidecars(self) -> list[SimulatedSidecar]:
        usable = self._deployment.usable()
        return [sidecar for sidecar in self.sidecars if sidecar.agent in usable]

    def distrust(self, earlier: Iterable[str] = (), ending: Collection[str] = ()) -> str:
        """
        Verify the certificates of the sidecars at usable agents, and earlier ones, against the roots of each.

        @param ending: certificates that are left out, since a step of the clocks may have passed their ends.
        """
        sidecars = [one for one in self._usable_sidecars() if one.chain not in ending]
        chains = {f"the certificate at {one.agent.name}": one.chain for one in sidecars}
        chains |= {f"the earlier certificate {number}": chain for number, chain in enumerate(earlier)}
        return next((problem for name, chain in chains.items() for problem in self._refusals(name, chain)), "")

    def _refusals(self, name: str, chain: str) -> Iterator[str]:
        for roots, verifier in {one.roots: one.agent.name for one in self._usable_sidecars()}.items():
            if not chain or not roots:
                yield f"{name} or the roots at {verifier} are missing"
            elif error := verification_error(chain, roots, self._deployment.now_utc()):
                yield f"{name} is refused at {verifier}: {error}"

    def _new_leaf_problems(self) -> Iterator[str]:
        for agent in self._deployment.usable():
            if not agent.is_server:
                response = self._deployment.send(agent, "GET", f"{LEAF}/service{next(self._numbers)}")
                if isinstance(response, Response) and response.status == 200:
                    yield from self._refusals(f"a new certificate at {agent.name}", response.json()["CertPEM"])
                else:
                    yield f"{agent.name} gets no certificate: {getattr(response, 'text', response)}"

    # ---- the doctor ----

    def findings(self, agent: MemoryAgent) -> dict[str, str]:
        """Return the causes that the doctor of an agent finds, by their problems."""
        response = self._deployment.send(agent, "GET", "/v1/txconsul/diagnosis")
        if not isinstance(response, Response) or response.status != 200:
            return {"no-diagnosis": str(getattr(response, "text", response))}
        diagnosis = response.json()
        found = {finding["Problem"]: finding["Cause"] for finding in diagnosis["Findings"] or ()}
        return found or ({} if diagnosis["Verdict"] == "healthy" else {"no-verdict": diagnosis["Verdict"]})

    def any_finding(self) -> str:
        """Ask the doctor of each client agent, which includes its servers."""
        clients = (agent for agent in self._deployment.members if not agent.is_server)
        return next((f"{agent.name} finds {found}" for agent in clients if (found := self.findings(agent))), "")
