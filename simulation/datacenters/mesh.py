"""Checks the certificates of a simulated federation: sidecars in different datacenters must trust each other."""

import json
from collections.abc import Iterable
from itertools import pairwise
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from simulation.datacenters.clients import FederationClient
from simulation.datacenters.federation import DATACENTERS, NoResponse, SimulatedFederation
from simulation.datacenters.troubles import Trouble
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of

if TYPE_CHECKING:
    from simulation.datacenters.world import DatacentersWorld

ROOTS = "/v1/agent/connect/ca/roots"


def is_trusted(chain: str, roots: Iterable[str]) -> bool:
    """Whether a certificate with its intermediates leads to one of the roots. All are in PEM."""
    certificates = x509.load_pem_x509_certificates(chain.encode())
    anchors = [x509.load_pem_x509_certificate(root.encode()) for root in roots]
    for certificate, following in pairwise([*certificates, None]):
        assert certificate is not None
        if any(_is_issuer(anchor, certificate) for anchor in anchors):
            return True
        if following is None or not _is_issuer(following, certificate):
            break
    return False


def _is_issuer(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, ValueError:
        return False
    return True


class MeshClient(FederationClient):
    """
    Gets certificates from the agents of its datacenter. The newest and an earlier one must verify against the roots of
    any agent that is not cut off. No certificate expires during a simulation.
    """

    name = "mesh"
    pause = 6.0

    def __init__(self, world: DatacentersWorld, dc: str) -> None:
        super().__init__(world, dc)
        self._chains: list[str] = []

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        rng, troubles, federation = self._rng, self._troubles, self._federation
        service = rng.choice(("web", self._world.next_value()))
        leaf = await self._http(self._any_agent(), "GET", f"/v1/agent/connect/ca/leaf/{service}")
        if leaf.status == 200 and not troubles.had(0, Trouble.EMPTY, self._dc):
            self._chains.append(json.loads(leaf.text)["CertPEM"])
        verifier = rng.choice(federation.agents[rng.choice(federation.ready)])
        if not self._chains or not verifier.is_up:
            return
        roots = await self._http(verifier, "GET", ROOTS)
        if roots.status != 200 or troubles.had(0, Trouble.EMPTY, datacenter_of(verifier)):
            return
        listed = json.loads(roots.text)
        holds = listed["TrustDomain"] == federation.trust_domain
        self._require("trust_domain_is_kept", holds, roots, f"the trust domain is not {federation.trust_domain}")
        pems = [root["RootCert"] for root in listed["Roots"]]
        for chain in [self._chains[0], self._chains[-1]] if self._is_reachable(datacenter_of(verifier)) else ():
            expected = f"a certificate of {self._dc} does not verify against these roots"
            self._require("certificates_are_trusted", is_trusted(chain, pems), roots, expected)

    def _is_reachable(self, dc: str) -> bool:
        """Without a promotion there is one root, which all must have. Otherwise, a new one may not have arrived."""
        troubles = self._troubles
        if self._federation.primary == DATACENTERS[0]:
            return True
        servers = [server for each in (dc, self._federation.primary) for server in self._federation.servers[each]]
        is_silent = any(troubles.had(0, Trouble.UNREACHABLE, server.name) for server in servers)
        return not is_silent and not troubles.had(0, Trouble.CUT, dc, self._federation.primary)


async def check_mesh(federation: SimulatedFederation, service: str) -> None:
    """
    @param service: a name for which no agent has a certificate yet.
    @raise NoResponse: a datacenter does not have the primary's root, or does not sign certificates that all trust.
    @raise InvariantViolated: the trust domain has changed.
    """
    agents = [federation.agents[dc][-1] for dc in federation.living]
    active = (await federation.ask(federation.servers[federation.primary][0], "GET", ROOTS)).json()["ActiveRootID"]
    is_first = federation.primary == DATACENTERS[0]
    if (active == federation.first_root) != is_first and not (is_first and federation.was_promoted_back):
        raise NoResponse(f"the primary {federation.primary} does not sign with a root of its own")
    roots = {}
    for agent in agents:
        listed = (await federation.ask(agent, "GET", ROOTS)).json()
        if listed["ActiveRootID"] != active:
            raise NoResponse(f"{agent.name} does not have the primary's root as the active one")
        if listed["TrustDomain"] != federation.trust_domain:
            raise InvariantViolated("trust_domain_is_kept", f"{agent.name} has {listed['TrustDomain']}")
        roots[agent.name] = [root["RootCert"] for root in listed["Roots"]]
    for agent in agents:
        chain = (await federation.ask(agent, "GET", f"/v1/agent/connect/ca/leaf/{service}")).json()["CertPEM"]
        for name, pems in roots.items():
            if not is_trusted(chain, pems):
                raise NoResponse(f"a new certificate of {agent.name} does not verify against the roots of {name}")
