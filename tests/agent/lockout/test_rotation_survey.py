"""Whom a leader awaits before a drop of old roots, and whom it only names."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.acl.permitted import permitted
from tests.api.methods.serving import Served
from txconsul.agent.lockout import rotation_survey
from txconsul.agent.lockout.renewal_queries import RenewalAnswer
from txconsul.agent.lockout.rotation_survey import RotationSurvey
from txconsul.agent.pools.tags import BUILD
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec.json import from_json
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.mesh.ca_rotation import ConnectedProxies
from txconsul.records.peering import FAILING
from txconsul.serf.messages import MemberStatus

PLAIN = {"Service": "web", "Port": 1}
NATIVE = {**PLAIN, "Connect": {"Native": True}}
PROXY = {"Service": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}
OF_AGENT = {"CheckID": "serfHealth", "Name": "agent", "Status": "passing"}
DOWN = "n: the agent is down"
NOT_CONNECTED = "n: p has no agent, and is not connected to a server"


class SurveyTests(SynchronousTestCase):
    """@ivar connected: the proxies that each server of C{servers} says it serves."""

    def setUp(self):
        self.served, self.members, self.answers, self.unseen, self.connected = Served(), [], {}, {}, ()
        self.server, self.servers = self.served.context, [Mock(status=MemberStatus.ALIVE, datacenter="dc1")]
        self.server.unseen = Mock(candidates=self.unseen.keys, since=self.unseen.get)
        self.server.authority = Mock(other_datacenters=list)
        self.patch(rotation_survey, "servers_in", lambda pool: self.servers)
        pools, forwarder = Mock(), Mock(ask=lambda *call: succeed(ConnectedProxies(names=self.connected)))
        pools.lan.core.members, self.own = self.members, Mock()
        self.survey = RotationSurvey(self.server, pools, forwarder, Mock(ask=lambda digest: self.answers), self.own)

    def add_member(self, status=MemberStatus.ALIVE, build=BUILD):
        self.members.append(SimpleNamespace(name="n", status=status, tags={"build": build}))

    def register(self, service, *checks):
        fields = {"Node": "n", "Address": "127.0.0.9", "Service": service, "Checks": [*checks]}
        self.successResultOf(self.served.call("Catalog.Register", from_json(RegisterRequest, fields)))

    def progress(self, permissions=""):
        progress = Deferred.fromCoroutine(self.survey.progress("", permitted(permissions)))
        self.served.clock.advance(0)
        return self.successResultOf(progress)

    def assertNames(self, late=(), unconfirmed=()):
        progress = self.progress()
        self.assertEqual(([*progress.late], [*progress.unconfirmed]), ([*late], [*unconfirmed]))

    def test_activeRoot(self):
        """The progress names the active root, which the request for the drop must repeat."""
        self.patch(rotation_survey, "distrust_obstacle", lambda roots: "")
        tables = self.server.store.tables
        tables.ca_config.put("", CAConfiguration(cluster_id="1234"))
        for id in "abc":
            tables.ca_roots.put(id, CARoot(id=id, active=id == "b"))
        self.assertEqual(self.progress().active_root_id, "b")

    def test_member(self):
        """A member that has answered is ready. Its proxies are not taken for ones without an agent."""
        self.add_member()
        self.answers["n"] = RenewalAnswer()
        self.register(PROXY)
        self.assertNames()

    def test_failedMember(self):
        """A member that has failed is named, and not awaited."""
        self.add_member(MemberStatus.FAILED)
        self.assertNames(unconfirmed=[DOWN])

    def test_silentMember(self):
        """A member without an answer is late."""
        self.add_member()
        self.assertNames(late=["n: has not answered yet"])

    def test_consulMember(self):
        """A member that runs Consul is late for that reason."""
        self.add_member(build="1.21.4:abcdef")
        self.assertNames(late=["n: runs Consul, which never answers"])

    def test_unseenAgent(self):
        """An agent outside the pool is named only if the leader misses it."""
        self.unseen.update(n=1, other=0)
        self.assertNames(unconfirmed=[DOWN])

    def test_unseenAgentIsBack(self):
        """A missed agent is not named as down once it is a member again."""
        self.unseen["n"], self.answers["n"] = 1, RenewalAnswer()
        self.add_member()
        self.assertNames()

    def test_agentOnlyInCatalog(self):
        """An agent that only the catalog has is named if it has an instance in the mesh, also a native one."""
        self.register(NATIVE, OF_AGENT)
        self.assertNames(unconfirmed=[DOWN])

    def test_outsideMesh(self):
        """An agent that only the catalog has is not named if it has no instance in the mesh."""
        self.register(PLAIN, OF_AGENT)
        self.assertNames()

    def test_runningProxy(self):
        """A proxy without an agent or a server is late if its check passes."""
        self.register(PROXY, {"Name": "c", "ServiceID": "p", "Status": "passing"})
        self.assertNames(late=[NOT_CONNECTED])

    def test_failingProxy(self):
        """A proxy without an agent or a server is only named if its check fails."""
        self.register(PROXY, {"Name": "c", "ServiceID": "p", "Status": "critical"})
        self.assertNames(unconfirmed=[NOT_CONNECTED])

    def test_connectedProxy(self):
        """A proxy that a server serves is ready, whatever its check says."""
        self.connected = ("n/p",)
        for status in ("passing", "critical"):
            self.register(PROXY, {"Name": "c", "ServiceID": "p", "Status": status})
            self.assertNames()

    def test_failedServer(self):
        """A server that has failed is not asked for its proxies."""
        self.connected, self.servers[0].status = ("n/p",), MemberStatus.FAILED
        self.register(PROXY)
        self.assertNames(late=[NOT_CONNECTED])

    def test_ownProxies(self):
        """A server reports only its proxies without an agent."""
        self.own.envoys = lambda: [Mock(node="n", id="p"), Mock(node="", id="local")]
        self.assertEqual(self.survey.connected_proxies().names, ("n/p",))

    def test_nameOfPeer(self):
        """A cluster peer that is not connected is named only to a token with C{peering:read}."""
        self.patch(type(self.server.store.peerings), "all", lambda _: [SimpleNamespace(name="east", is_active=True)])
        self.server.peering = Mock(with_stream_status=lambda peering: Mock(state=FAILING))
        lines = [self.progress(permissions).unconfirmed for permissions in ("peering:read", "")]
        self.assertEqual(lines, [("the cluster peer east is not connected",), ("a cluster peer is not connected",)])
