"""Agents start and stop the networks that provide C{IService}."""

import signal
from unittest.mock import AsyncMock, Mock

from twisted.internet.defer import Deferred, fail
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.auto_config.datacenter import DatacenterTestCase
from tests.transports.wrappers import ServedNetwork, Serving
from txconsul.agent.lifecycle.agent import Agent
from txconsul.agent.lifecycle.pending_agent import PendingAgent
from txconsul.agent.links import make_links
from txconsul.metrics.metrics import Metrics
from txconsul.providers.network_services import START_SECONDS, STOP_SECONDS, NetworkServices
from txconsul.testing import MemoryCluster
from txconsul.transports.framing import FramedNetwork

LIFE = ("start", "use", "stop")


class AgentTests(SynchronousTestCase):
    def make(self, links=("lan",), **arguments):
        self.transport = Serving()
        settings = {"transports": dict.fromkeys(links, "serving password=s3cret")}
        self.cluster = MemoryCluster(configuration=settings, plugins=[self.transport], **arguments)
        self.addCleanup(self.cluster.stop)
        return self.cluster["server1"]

    def test_onlyUsedNetworks(self):
        """
        The network of each link in use is started and stopped once, despite a reload. That of C{wan} is not started
        without a WAN pool.
        """
        server = self.make(("lan", "rpc", "wan", "clients"))
        self.cluster.start()
        self.assertEqual(server.ask("PUT", "/v1/agent/reload").status, 200)
        self.cluster.result(server.stop())
        self.assertEqual(self.transport.events("server1"), [(link, *LIFE) for link in ("lan", "rpc", "clients")])

    def test_oneObjectForTwoLinks(self):
        """A network object that serves two links is started and stopped only once."""
        server, made = self.make(("lan", "rpc")), {}
        self.transport.network = lambda _, below, context: made.setdefault(
            below, ServedNetwork(below, context, self.transport)
        )
        self.cluster.start().result(server.stop())
        self.assertEqual([tuple(one.events) for one in made.values() if one.events], [LIFE])

    def test_below(self):
        """The default network is not started, even inside a wrapper."""
        configuration = self.make()._load_configuration()
        self.transport.network = lambda _, below, context: FramedNetwork(below, context)
        below, services = ServedNetwork(self.cluster.client, None, self.transport), NetworkServices(self.cluster.clock)
        self.successResultOf(services.start(*make_links(configuration, below, None, Metrics(), services=services)))
        self.assertEqual(below.events, [])

    def test_slowStart(self):
        """A network is used only when its start is complete."""
        server, started = self.make(), Deferred()
        self.transport.start = lambda: started
        server.start()
        self.cluster.advance(1)
        self.assertEqual((self.transport.events("server1"), server.leads), ([("lan", "start")], False))
        started.callback(None)
        self.cluster.until(lambda: server.leads)

    def test_failedStart(self):
        """
        If a network's start fails or takes too long, the agent fails with the cause, without the password, and stops
        the network.
        """
        server = self.make()
        for start, cause in (
            (lambda: fail(OSError("bad s3cret")), "OSError in startService.*bad (?!s3cret)"),
            (Deferred, "within 30 s"),
        ):
            self.transport.start = start
            server.start()
            self.cluster.advance(START_SECONDS + 1)
            self.assertRegex(server.failure.getErrorMessage(), cause)
        self.assertEqual(self.transport.events("server1"), [("lan", "start", "stop")] * 2)

    def test_signalDuringStart(self):
        """
        An agent that gets SIGTERM while a network is starting does not leave the cluster. It stops that network, and
        ends without an error.
        """
        server = self.make(("lan", "rpc"))
        server.configuration["leave_on_terminate"] = True
        self.transport.start = Deferred
        server.start()
        self.assertIsNone(server.agent.leave_at(signal.SIGTERM))
        self.cluster.result(server.stop())
        self.assertEqual((self.transport.events("server1"), server.failure), ([("lan", "start", "stop")], None))

    def test_hangUpDuringStart(self):
        """SIGHUP does not reload an agent that waits for a network."""
        server = self.make()
        self.transport.start = Deferred
        server.start()
        self.patch(server.agent.reloading, "hang_up", reload := Mock())
        server.agent.hang_up(None)
        reload.assert_not_called()

    def test_hangUpBeforeStart(self):
        """An agent that has not been started waits for no network, and passes SIGHUP on."""
        server = self.make()
        self.patch(Agent, "startService", lambda agent: None)
        server.start()
        self.patch(server.agent.reloading, "hang_up", reload := Mock())
        server.agent.hang_up(None)
        reload.assert_called_once()

    def test_stopCancelsStart(self):
        """A stop cancels the start of a network, so that its late end cannot start the agent."""
        server, cancel = self.make(), Mock()
        self.transport.start = lambda: Deferred(cancel)
        server.start()
        self.cluster.result(server.stop())
        cancel.assert_called_once()

    def test_stopHangs(self):
        """If two networks never finish stopping, the agent waits C{STOP_SECONDS} in all, and logs each of them."""
        server = self.make(("lan", "rpc"))
        self.transport.stop = Deferred
        self.cluster.start()
        began = self.cluster.clock.now
        with capturedLogs() as events:
            self.cluster.result(server.stop())
        self.assertApproximates(self.cluster.clock.now - began, STOP_SECONDS, 1)
        self.assertEqual(sum("did not respond within 5 s" in formatEvent(event) for event in events), 2)

    def test_firstSecuredServer(self):
        """A server that founds a secured cluster and has no C{retry_join} starts no temporary network."""
        server = self.make(("rpc",), secure=True)
        self.cluster.start().result(server.stop())
        self.assertEqual(self.transport.events("server1"), [("rpc", *LIFE)])

    @slow
    def test_invitations(self):
        """
        A server that joins by invitation first starts, uses and stops a temporary network, and then the networks of its
        links.
        """
        self.make(("rpc", "wan"), servers=2, datacenters=("dc1", "dc2"), secure=True)
        self.cluster.start().advance(5)
        for name, temporary in (("server2", "rpc"), ("dc2-server1", "wan")):
            self.cluster["dc2-server1"].ask("GET", "/v1/kv/a?dc=dc1")
            self.cluster[name].ask("GET", "/v1/kv/a?dc=dc2")
            self.cluster.result(self.cluster[name].stop())
            self.assertEqual(self.transport.events(name), [(link, *LIFE) for link in (temporary, "rpc", "wan", "wan")])


@slow
class AutoConfigTests(DatacenterTestCase):
    def setUp(self):
        self.transport = Serving()
        self.create(plugins=(self.transport,))
        self.client.configuration["transports"] = {"rpc": "serving"}

    def test_temporaryNetwork(self):
        """
        A client agent with C{auto_config} uses and stops a temporary C{rpc} network, and then starts its lasting one.
        """
        self.start()
        self.assertEqual(self.transport.events("client1"), [("rpc", *LIFE), ("rpc", "start", "use")])

    def test_stopWhileWaiting(self):
        """A client agent that is stopped while it waits for its configuration stops its temporary network."""
        self.settings["server_addresses"] = [self.server.address]
        self.start_client()
        self.cluster.result(self.client.stop())
        self.assertEqual(self.transport.events("client1"), [("rpc", *LIFE)])


class PreparationTests(SynchronousTestCase):
    def test_failure(self):
        """The temporary networks stop when a preparation fails."""
        preparation = Mock(run=AsyncMock(side_effect=OSError))
        PendingAgent(preparation, Mock(), Mock(), Mock(), Mock()).startService()
        preparation.services.stop.assert_called_once()
