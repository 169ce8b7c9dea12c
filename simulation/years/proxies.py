"""Proxies that follow their certificates and the roots, and the check of their trust. It uses OpenSSL, as they do."""

from collections.abc import Iterable
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from OpenSSL import crypto
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from simulation.secured.deployment import SecuredDeployment
from txconsul.net.tls.certificates import certificates
from txconsul.testing.memory_agent import MemoryAgent

LEAF, ROOTS = "/v1/agent/connect/ca/leaf", "/v1/agent/connect/ca/roots"
#: The duration of a blocking query, and the pause after a failed one.
WAIT_SECONDS, RETRY_SECONDS = 600, 1.0

_certificates = lru_cache(64)(certificates)


def verification_error(chain: str, roots: Iterable[str], now: float) -> str:
    """Return why a certificate with its chain is refused at a time of day; an empty string if it is accepted."""
    store = crypto.X509Store()
    for root in _certificates("".join(roots).encode()):
        store.add_cert(root)
    store.set_time(datetime.fromtimestamp(now, UTC))
    leaf, *others = _certificates(chain.encode())
    try:
        crypto.X509StoreContext(store, leaf, others).verify_certificate()
    except crypto.X509StoreContextError as error:
        return f"{error} (at depth {error.errors[1]})"
    return ""


class SimulatedSidecar:
    """
    Follows the certificate of one service and the roots at an agent, by blocking queries.

    @ivar chain: its certificate as PEM; empty before the first response, like C{roots}.
    """

    def __init__(self, deployment: SecuredDeployment, agent: MemoryAgent) -> None:
        self.agent = agent
        self._deployment = deployment
        self._responses: dict[str, Any] = {}
        self._queries: dict[str, Deferred[Any]] = {}
        for target in (f"{LEAF}/web", ROOTS):
            Deferred.fromCoroutine(self._follow(target)).addErrback(deployment.failed)

    @property
    def chain(self) -> str:
        return str(self._responses.get(f"{LEAF}/web", {}).get("CertPEM", ""))

    @property
    def roots(self) -> tuple[str, ...]:
        """The trusted roots."""
        return tuple(root["RootCert"] for root in self._responses.get(ROOTS, {}).get("Roots") or ())

    @property
    def active_root(self) -> str:
        """The active one of them."""
        return next((one["RootCert"] for one in self._responses.get(ROOTS, {}).get("Roots") or () if one["Active"]), "")

    def reconnect(self) -> None:
        """End the queries, as a restart of the machine does."""
        for query in [*self._queries.values()]:
            query.cancel()

    async def _follow(self, target: str) -> None:
        headers, index = {"X-Consul-Token": self._deployment.cluster.management_token}, "0"
        while True:
            self._queries[target] = self.agent.request(
                "GET", f"{target}?index={index}&wait={WAIT_SECONDS}s", b"", headers
            )
            response = await self._queries[target].addErrback(lambda _: None)
            if response is not None and response.status == 200:
                self._responses[target], index = response.json(), response.headers["x-consul-index"]
            else:
                index = "0"
                await deferLater(self._deployment.clock, RETRY_SECONDS)
