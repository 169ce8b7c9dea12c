"""What an agent answers when the leader asks whether it has followed the mesh's roots."""

from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.lockout.local_renewals import DELIVERY_SECONDS, PROBLEMS_MAX, LocalRenewals
from txconsul.agent.lockout.renewal_queries import ANSWER_SECONDS, RenewalAnswer, RenewalQueries
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.health import HealthCheck

READY = RenewalAnswer()
LATE = RenewalAnswer(late="the proxy p is not connected, or its token is refused")
UNCONFIRMED = RenewalAnswer(unconfirmed="the proxy p is not connected, and may still run")
PROXY = NodeService(id="p", service="p", kind="connect-proxy", proxy=ConnectProxyConfig(destination_service_name="web"))


def envoy(node="", outdated_since=inf):
    return SimpleNamespace(id="p", node=node, outdated_since=lambda: outdated_since)


def built_in(proxy_id="", name="web"):
    return SimpleNamespace(proxy_id=proxy_id, name=name)


def answer(*, service=PROXY, envoys=(), subscribed=(), was_connected=False, checks=(), problems=(), now=100):
    """
    Return the answer of an agent with one registration, whose certificates were renewed at time 0.

    @param checks: whether each of its checks has failed, by their types.
    """
    local = Mock(
        current_services=lambda: {service.id: service},
        checks_of=lambda id: [HealthCheck(check_id=type, type=type) for type in checks],
        has_failed=dict(checks).get,
    )
    leaves = Mock(rotated_at=0, renewal_problems=lambda digest, names: [one for one in problems if one in names])
    renewals = LocalRenewals(local, leaves, Mock(served_leaves=lambda: subscribed), lambda: now)
    renewals.proxies = Mock(envoys=envoys, was_connected=lambda id: was_connected)
    return renewals.answer("digest")


class ProxyTests(SynchronousTestCase):
    def test_noProxy(self):
        """An agent with only a plain service is ready."""
        self.assertEqual(answer(service=NodeService(id="web", service="web")), READY)

    def test_connected(self):
        """A connected Envoy or built-in proxy is ready."""
        self.assertEqual([answer(envoys=[envoy()]), answer(subscribed=[built_in("p")])], [READY, READY])

    def test_sameIDWithoutAgent(self):
        """A proxy of another node does not stand for the local one with its ID."""
        self.assertEqual(answer(envoys=[envoy("other")]), UNCONFIRMED)

    def test_configuredByFlags(self):
        """A built-in proxy that names only its service stands for that service's sidecar."""
        self.assertEqual(answer(subscribed=[built_in()]), READY)

    def test_otherSidecar(self):
        """A built-in proxy with another ID does not stand for a sidecar of the same service."""
        self.assertEqual(answer(subscribed=[built_in("other")]), UNCONFIRMED)

    def test_lostBesideFlags(self):
        """A sidecar that has lost its connection is late, even if another proxy names its service."""
        self.assertEqual(answer(subscribed=[built_in()], was_connected=True), LATE)

    def test_passingCheck(self):
        """A proxy without a connection is late if its check passes."""
        self.assertEqual(answer(checks={"tcp": False}), LATE)

    def test_closedPort(self):
        """A proxy whose port is closed is not named."""
        self.assertEqual(answer(checks={"tcp": True}), READY)

    def test_otherFailure(self):
        """A proxy with another failing check may still run."""
        self.assertEqual(answer(checks={"ttl": True}), UNCONFIRMED)

    def test_maintenance(self):
        """Maintenance and a failing alias do not make a running proxy count as stopped."""
        self.assertEqual(answer(checks={"tcp": False, "maintenance": True, "alias": True}), LATE)

    def test_delivery(self):
        """An agent is late for some seconds after a renewal, while it passes the certificates on."""
        late = [bool(answer(envoys=[envoy()], now=now).late) for now in (DELIVERY_SECONDS - 1, DELIVERY_SECONDS)]
        self.assertEqual(late, [True, False])

    def test_outdatedEnvoy(self):
        """An Envoy is late if it was not sent a change from the time of the renewal."""
        self.assertEqual(answer(envoys=[envoy(outdated_since=1)]).late, "the proxy p waits for its configuration")


class CertificateTests(SynchronousTestCase):
    def test_registeredNames(self):
        """The certificate of a sidecar's service counts as that of a registered service."""
        self.assertEqual(answer(envoys=[envoy()], problems=["web", "db"]).late, "web")

    def test_emptyName(self):
        """A plain service does not make the nameless certificate of a mesh gateway count as registered."""
        self.assertEqual(answer(service=NodeService(id="a", service="a"), problems=["", "a"]).late, "a")

    def test_manyProblems(self):
        """An answer says that it leaves out some problems."""
        leaves = Mock(renewal_problems=lambda digest, names: map(str, range(PROBLEMS_MAX + 1)))
        renewals = LocalRenewals(Mock(current_services=dict), leaves, Mock(served_leaves=list), float)
        self.assertEqual(renewals.answer("digest").late, "0; 1; 2; and more")


class QueryTests(SynchronousTestCase):
    def test_oldAnswer(self):
        """An agent's answer counts only for a limited time."""
        queries = RenewalQueries(Mock(), lambda: ANSWER_SECONDS, Mock())
        queries.ask("digest")
        queries._answers = {"old": (0, READY), "recent": (1, READY)}
        self.assertEqual(queries.ask("digest"), {"recent": READY})
