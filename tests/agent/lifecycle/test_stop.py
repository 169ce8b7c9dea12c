"""An agent that stops responds to its clients, finishes its files, and leaves nothing running."""

from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.error import ConnectionRefusedError

import txconsul.agent.lifecycle.agent
from tests import slow
from tests.agent.auto_config.datacenter import DatacenterTestCase
from tests.agent.cluster.secured import ROOT, LoggingTestCase, ask
from tests.agent.lifecycle.one_agent import OneAgentTestCase
from tests.agent.stored.restarting import RestartingTestCase
from tests.features.external_checks.sites import ExternalTestCase
from tests.storage.held_worker import HeldWorker
from txconsul.agent.auto_config import client as auto_config
from txconsul.agent.pools.pools import Pools
from txconsul.agent.remote_exec import RemoteExec
from txconsul.errors import Unavailable
from txconsul.storage.file_writer import FileWriter

BLOCKING = ("kv/a?", "event/list?", "catalog/services?cached&", "health/service/db?", "agent/connect/ca/leaf/web?")


@slow
class BusyAgentTests(RestartingTestCase):
    def stop_while_busy(self, name):
        """Stop an agent in a process that goes on, and return the paths of the blocking queries that have failed."""
        watched = []

        async def handle(change):
            watched.append(change)
            return True

        self.patch(txconsul.agent.lifecycle.agent, "handler_of", lambda *_: handle)
        self.begin(ports={"grpc": 8502}, watches=[{"type": "nodes", "token": ROOT, "args": ["handler"]}])
        host = self.cluster[name]
        other = self.client if host is self.server else self.server
        other.configuration["watches"] = []
        ask(other, "PUT", "agent/reload")
        watched.clear()
        self.add_instance("early", "10.9.0.3")
        web = {"Name": "web", "Port": 80, "Check": {"TTL": "1h"}, "Connect": {"SidecarService": {}}}
        ask(host, "PUT", "agent/service/register", web)
        ask(host, "PUT", "kv/a")
        self.cluster.advance(3)
        paths = [f"{path}index={ask(host, 'GET', path).headers['x-consul-index']}" for path in BLOCKING]
        paths += [f"agent/service/web?hash={ask(host, 'GET', 'agent/service/web').json()['ContentHash']}"]
        paths += ["agent/monitor"]
        requests = {path: host.request("GET", f"/v1/{path}", b"", {"X-Consul-Token": ROOT}) for path in paths}
        self.cluster.advance(0.1)
        for request in requests.values():
            self.assertNoResult(request)
        self.assertTrue(watched)
        self.events.clear()

        self.addCleanup(host.kill)
        watched.clear()
        stopped = host.agent.stopService()
        if host is self.client:  # it still waits for its requests
            self.cluster.advance(0.5)
            self.add_instance("late", "10.9.0.2")
        self.cluster.result(stopped, 10)
        self.cluster.advance(0.1)
        self.assertEqual([call.function for call in host._clock.getDelayedCalls()], [])
        self.assertEqual((watched, self.lines("Watch errored")), ([], []))
        self.assertRaises(ConnectionRefusedError, ask, host, "GET", "agent/self")
        outcomes = self.successResultOf(DeferredList([*requests.values()], consumeErrors=True))
        return [
            path.partition("?")[0]
            for path, (succeeded, response) in zip(paths, outcomes, strict=True)
            if not succeeded or response.status != 200
        ]

    def test_server(self):
        """
        When a server stops, each of its open blocking queries gets a response with the status 200, and no timer or
        watch remains.
        """
        self.assertEqual(self.stop_while_busy("server1"), [])

    def test_client(self):
        """
        When a client agent stops, only the blocking queries that wait for a server fail. The others get the status 200,
        and no timer or watch remains.
        """
        self.assertEqual(self.stop_while_busy("client1"), ["kv/a", "health/service/db"])

    def test_duringStart(self):
        """An agent that is stopped before its gossip pool is open does not open its other ports."""
        self.begin()
        self.client.kill()
        opened = Deferred()
        self.patch(Pools, "when_open", lambda pools: opened)
        self.client.start()
        self.cluster.advance(0.1)
        self.addCleanup(self.client.kill)
        stopped = self.client.agent.stopService()
        opened.callback(None)
        self.cluster.result(stopped, 10)
        self.assertRaises(ConnectionRefusedError, ask, self.client, "GET", "agent/self")


class ExternalCheckTests(ExternalTestCase):
    def test_stopFirst(self):
        """External checks end at once, although the agent still waits for its requests."""
        self.launch({"client1": {}}, clients=1)
        self.register({"web": {"HTTP": "http://db/", "Interval": "1s"}})
        client = self.cluster["client1"]
        client.request("GET", "/v1/kv/a?index=999").addErrback(lambda _: None)
        self.cluster.until(lambda: self.site.requests, 10)
        self.site.requests.clear()
        self.cluster.result(client.stop())
        self.assertEqual(self.site.requests, [])


@slow
class AutoConfigTests(DatacenterTestCase):
    def stop_while_writing(self, *, is_made):
        """The stop waits for the response of the servers to be stored: the intro token may expire."""
        disk = HeldWorker()
        self.patch(auto_config, "FileWriter", lambda worker, files: FileWriter(disk, files))
        self.create()
        self.start_servers()
        self.client.start()
        if not is_made:
            pending = self.client._service
            pending._stores = pending._stores._replace(configuration=HeldWorker())
        self.cluster.until(lambda: disk.tasks, 10)
        self.cluster.advance(1)
        self.assertEqual(self.client.agent is not None, is_made)
        stopped = self.client.stop()
        self.cluster.advance(10)
        self.assertNoResult(stopped)
        disk.release()
        self.successResultOf(stopped)
        self.assertTrue(self.file.exists())

    def test_running(self):
        """A running agent's stop waits until the servers' C{auto_config} response is written to disk."""
        self.stop_while_writing(is_made=True)

    def test_starting(self):
        """
        The stop of an agent that is still starting waits until the servers' C{auto_config} response is written to disk.
        """
        self.stop_while_writing(is_made=False)


@slow
class LastMomentsTests(LoggingTestCase):
    def test_notReady(self):
        """C{/readyz} returns 503 while a stopping leader still tries to hand over its leadership."""
        leader = self.start(2).leader()
        self.assertEqual(leader.ask("GET", "/readyz").status, 200)
        self.cluster.part(["server1"], ["server2"])
        stopped = leader.stop()
        self.assertEqual(self.cluster.result(leader.request("GET", "/readyz"), 0.1).status, 503)
        self.cluster.result(stopped)

    def test_remoteCommand(self):
        """Stopping an agent cancels a running job of C{txconsul exec}."""
        cancelled = []

        async def run_job(commands, job):
            await Deferred(cancelled.append)

        self.patch(RemoteExec, "_run_job", run_job)
        server = self.start(disable_remote_exec=False)["server1"]
        ask(server, "PUT", "event/fire/_rexec", {"Prefix": "_rexec", "Session": "s"})
        self.cluster.advance(1)
        self.cluster.result(server.stop())
        self.assertEqual(len(cancelled), 1)

    def test_left(self):
        """
        A service that is registered at a server which has left, but still serves requests, does not reach the catalog.
        """
        leader = self.start(2).leader()
        (leaving,) = (one for one in self.cluster.servers if one is not leader)
        leaving.agent.leaving.leave()
        self.cluster.until(lambda: len(ask(leader, "GET", "catalog/nodes").json()) == 1, 4)
        self.assertEqual(ask(leaving, "PUT", "agent/service/register", {"Name": "web"}).status, 200)
        self.cluster.advance(0.5)
        self.assertEqual(ask(leader, "GET", "catalog/service/web").json(), [])
        self.cluster.until(lambda: not leaving.is_up)


@slow
class SlowDiskTests(OneAgentTestCase):
    def test_registration(self):
        """
        An agent's stop waits until the file of a newly registered service is written, so the service is there after the
        next start.
        """
        self.begin()
        disk = self.host.agent._basic.file_writer._worker = HeldWorker()
        self.host.request("PUT", "/v1/agent/service/register", {"Name": "web"}).addErrback(lambda _: None)
        self.cluster.advance(0.1)
        stopped = self.host.stop()
        self.cluster.advance(10)
        self.assertNoResult(stopped)
        disk.release()
        self.cluster.result(stopped, 1)
        self.begin()
        self.assertIn("web", self.host.do("GET", "agent/services"))

    def test_reload(self):
        """A reload that still reads its files does not start checks in a stopped agent."""
        self.begin()
        agent = self.host.agent
        disk = agent.reloading._worker = HeldWorker()
        self.configure(check={"name": "late", "ttl": "1s"})
        reloaded = agent.reloading.reload()
        self.stop()
        disk.release()
        self.failureResultOf(reloaded, Unavailable)
        self.assertEqual(agent.local.checks, {})
