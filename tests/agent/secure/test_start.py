"""The first start and the restarts of secured agents."""

import json

from msgspec.structs import replace

from tests import slow, tries
from tests.agent.cluster.secured import ask
from tests.agent.secure.invited import InvitedTestCase
from tests.agent.stored.restarting import RestartingTestCase
from txconsul.errors import DiskFull
from txconsul.records.secure.invitation import parse_invitation
from txconsul.state.secure import secure_state
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

#: A search crashes at each step, and an ordinary run at every third.
STRIDE = max(1, 3 // tries(3))


class FailingFiles(dict):
    """Files whose nth write fails."""

    def __init__(self, nth):
        self.left = nth

    def __setitem__(self, name, data):
        self.left -= 1
        if not self.left:
            raise DiskFull("no space")
        super().__setitem__(name, data)


@slow
class FounderTests(InvitedTestCase):
    def test_ready(self) -> None:
        """
        As soon as the first server is ready, the management token works and anonymous writes are denied. The log names
        the next commands and has no warning, and neither the log nor C{agent/self} shows a secret.
        """
        cluster = self.create(configuration={"ui_config": {"enabled": True}})
        self.server.start()
        cluster.until(lambda: self.server.agent.ready.called, 10)
        self.assertEqual(self.ask(self.server, "PUT", "kv/a").status, 200)
        self.assertEqual(ask(self.server, "PUT", "kv/a", secret="").status, 403)
        self.assertEqual([event for event in self.events if event["log_level"].name != "info"], [])
        for text in ("txconsul env -management", "txconsul invite create -server", "disable_dns_token"):
            self.assertTrue(self.lines(text), text)
        self.assertEqual(self.ask(self.server, "PUT", "agent/reload").status, 200)
        shown = self.ask(self.server, "GET", "agent/self").body.decode() + "".join(self.lines())
        own = self.server.agent.secured.credentials
        for secret in (cluster.management_token, own.agent_token, own.dns_token, own.replication_token, *own.lan_keys):
            self.assertNotIn(secret, shown)
        self.assertNotIn("PRIVATE KEY", shown)
        self.assertNotIn(cluster.management_token.encode(), self.server.files["secure/agent.json"])
        listeners = json.loads(self.server.files["secure/env.json"])
        self.assertEqual((listeners["http"], listeners["https"]), (["127.0.0.1:8500"], ["10.0.0.1:8501"]))
        self.assertEqual(listeners["grpc_tls"], [])

    @slow
    def test_crashes(self) -> None:
        """After a crash between any two writes of the founding, the next start completes the same cluster."""
        for writes in range(0, 100, STRIDE):
            cluster = self.create()
            self.server.disk.sync_seconds = lambda: 0.01
            self.server.start()
            key = self.server.agent.secured.file.private_key
            cluster.advance(0.005 + writes * 0.01)
            was_complete = bool(cluster.management_token)
            self.server.kill(silent=True)
            cluster.start()
            self.assertEqual(self.server.agent.secured.file.private_key, key)
            self.assertEqual(self.ask(self.server, "PUT", "kv/a").status, 200)
            self.server.kill()
            if was_complete:
                break
        self.assertTrue(was_complete and writes > 3, writes)

    def test_failedWrites(self) -> None:
        """The founding is completed after any write of a file has failed."""
        for nth in range(1, 6):
            cluster = self.create()
            self.server.files = FailingFiles(nth)
            self.server.start()
            cluster.advance(0.1)
            self.assertLessEqual(self.server.files.left, 0)
            self.server.kill()
            cluster.start()
            self.assertEqual(self.ask(self.server, "PUT", "kv/a").status, 200)
            self.server.kill()

    def test_foundsOnce(self) -> None:
        """A first server that has lost only Raft's data does not elect itself again."""
        cluster = self.create().start()
        self.server.kill()
        files = self.server.files
        self.server.rebuild(self.server.node_id)
        self.server.files = files
        self.server.configuration["bootstrap"] = True
        self.server.start()
        cluster.advance(20)
        self.assertTrue(self.server.agent.server.consensus.is_blank)

    def test_otherCluster(self) -> None:
        """The data of another cluster is refused, and stays as it is. A reload does not secure an agent either."""
        line = self.create().start().invite("server")
        self.cluster = cluster = MemoryCluster().start()
        server = cluster["server1"]
        server.configuration["secure"] = True
        self.assertIn("a reload cannot change", str(self.failureResultOf(server.agent.reloading.reload()).value))
        server.kill()
        self.assertIn("made otherwise", self.refusal(server))
        server.invitation = line
        self.assertIn("made otherwise", self.refusal(server, secure=False))
        self.assertEqual(server.files, {})


class InvitedTests(InvitedTestCase):
    def invited(self, role="client", **body):
        agent = self.cluster.add(server=role == "server")
        agent.invitation = self.cluster.invite(role, **body)
        return agent

    def test_renamedHost(self) -> None:
        """An agent whose host has another name starts with the flag that the refusal names."""
        self.create().start()
        client = self.invited()
        client.start()
        self.assert_works(client)
        client.kill()
        self.assertIn(f"Start with -node {client.name} ", self.refusal(client, node_name="renamed"))
        client.start()
        self.assert_works(client)

    def test_names(self) -> None:
        """The agent takes datacenter and domain from the servers. Later it needs no invitation, and ignores one."""
        self.create(datacenters=["east"])
        self.server.configuration["domain"] = "example"
        self.cluster.start()
        client = self.invited()
        del client.configuration["datacenter"]
        for invitation in (client.invitation, "", "no invitation"):
            client.invitation = invitation
            client.start()
            self.assert_works(client)
            current = client.agent.reloading.current
            self.assertEqual(
                (current.datacenter, current.primary_datacenter, current.domain), ("east", "east", "example.")
            )
            self.cluster.result(client.agent.leaving.leave())
            client.kill()

    def test_refusedEarly(self) -> None:
        """Another role, datacenter or domain is refused without using the invitation. So is a changed agent later."""
        self.create().start()
        client = self.invited()
        for settings, text in (
            ({"server": True}, "Leave out -server"),
            ({"datacenter": "dc2"}, "is for the datacenter dc1"),
            ({"domain": "other"}, "is for the domain consul"),
            ({"node_name": "a b"}, "is not valid"),
        ):
            self.assertIn(text, self.refusal(client, **settings))
            self.assertEqual(client.files, {})
        self.assertIn("in use", self.refusal(client, node_name="server1"))
        line, client.invitation = client.invitation, ""
        self.assertIn("not yet admitted", self.refusal(client))
        client.invitation = line
        client.start()
        self.assert_works(client)
        client.kill()
        for settings, text in (
            ({"node_name": "other"}, "Start with -node client1"),
            ({"server": True}, "Start without -server"),
            ({"datacenter": "dc2"}, "is for the datacenter dc1"),
        ):
            self.assertIn(text, self.refusal(client, **settings))
        client.files["secure/agent.json"] = client.files["secure/agent.json"][:100]
        self.assertIn("is damaged", self.refusal(client))

    @slow
    def test_crashes(self) -> None:
        """An invitation with one use is enough after a crash at any moment, and after a failed write of any file."""
        cluster = self.create().start()
        self.server.disk.sync_seconds = lambda: 0.001
        records = secure_state(self.server.agent.server.store).agents
        lost_responses = 0
        for step in range(0, 100, STRIDE):
            client = self.invited()
            client.start()
            cluster.advance(step * 0.001)
            was_complete = client.agent is not None
            client.kill(silent=True)
            lost_responses += client.name in records and not was_complete
            client.start()
            self.assert_works(client)
            client.kill()
            if was_complete:
                break
        self.assertTrue(was_complete and lost_responses, lost_responses)
        for nth in range(1, 4):
            client = self.invited()
            client.files = FailingFiles(nth)
            self.assertIn("no space", self.refusal(client))
            client.start()
            self.assert_works(client)
            client.kill()

    def test_unreachable(self) -> None:
        """
        An invited server logs its failed attempts while the cluster's server is down, and joins once it is back,
        although its invitation lists a dead address first.
        """
        cluster = self.create().start()
        second = self.invited("server", Addresses=["10.9.9.9:8300", "server1:8300"])
        second.configuration["bootstrap"] = True
        self.server.kill()
        second.start()
        cluster.advance(25)
        self.assertIn("connection refused", self.lines("No server has accepted the invitation yet")[0])
        self.assertIsNone(second.agent)
        self.server.start()
        self.assert_works(second)
        self.assertEqual(len(self.lines("Won the election")), 2)

    def test_falseServer(self) -> None:
        """
        If the server's root does not match the invitation's fingerprint, the agent logs that and keeps retrying, and
        the invitation stays unused.
        """
        cluster = self.create().start()
        client = self.invited()
        client.invitation = replace(parse_invitation(client.invitation), fingerprint="0" * 64).line()
        client.start()
        cluster.advance(3)
        self.assertTrue(client.is_up and len(self.lines("is not trusted")) > 1)
        self.assertEqual(self.ask(self.server, "GET", "invitations").json()[0]["Used"], 0)


@slow
class DNSTests(InvitedTestCase):
    resolve = RestartingTestCase.resolve

    def test_closed(self) -> None:
        """
        A secured agent answers DNS with a token that cannot read keys, and returns no addresses after a reload with
        C{disable_dns_token}. A reload that would weaken the ACLs is refused.
        """
        self.create(clients=1).start().advance(1)
        self.client = client = self.cluster["client1"]
        self.assertEqual(self.resolve("consul.service"), ["10.0.0.1"])
        self.assertEqual(ask(client, "GET", "kv/a", secret=client.agent.tokens.dns).status, 403)
        client.configuration["disable_dns_token"] = True
        self.cluster.result(client.agent.reloading.reload())
        self.assertEqual(self.resolve("consul.service"), [])
        client.configuration["acl"] = {"default_policy": "allow"}
        self.assertIn(b"would weaken", self.ask(client, "PUT", "agent/reload").body)

    def test_withoutServers(self) -> None:
        """An invited agent restarts without any server, and answers from its stored cache."""
        cluster = self.create(clients=1, configuration={"dns_config": {"use_cache": True}})
        self.client = client = cluster["client1"]
        client.cache_disk = CacheDisk()
        cluster.start().advance(1)
        self.assertEqual(self.resolve("consul.service"), ["10.0.0.1"])
        cluster.advance(30)
        self.server.kill()
        client.kill(silent=True)
        client.start()
        cluster.advance(0.1)
        self.assertEqual(self.resolve("consul.service"), ["10.0.0.1"])
