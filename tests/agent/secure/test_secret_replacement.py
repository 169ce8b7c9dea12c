"""C{/v1/operator/secrets} in whole clusters. C{tests.simulation.test_leaks} has the crashes and partitions."""

import json
from pathlib import Path
from unittest.mock import patch

from twisted.internet.defer import fail

from tests import slow
from tests.agent.secure.operated import secured
from tests.agent.secure.replacing import MANAGEMENT, NEW, NEWER, ReplacingTestCase
from tests.providers.vault.mock_vault import MockVault
from tests.providers.vault.vault_case import settings as vault_settings
from txconsul.connect.ca.agents_authority import chain_problem, fingerprint, ordinary_chain, server_name
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.errors import Unavailable
from txconsul.leader.secure.replacement import beginning, phases
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.secure.cluster import REPLICATION_POLICY_ID, StoredReplacement
from txconsul.records.secure.replacement import FETCHING

TWO = ("dc1", "dc2")
READER = {"Policies": [{"Name": "builtin/global-read-only"}]}
OTHER_ID = "cccccccc-1111-4111-8111-111111111111"


@slow
class RefusalTests(ReplacingTestCase):
    """A refused request changes nothing."""

    def assertRefused(self, text, body=None, status=409, token=None):
        before = self.secrets(), self.state().cluster
        response = self.ask(self.agent, "PUT", "/v1/operator/secrets", body or {"SecretID": NEW}, token)
        self.assertEqual(response.status, status, response.body)
        self.assertIn(text, response.body.decode())
        self.assertEqual((self.secrets(), self.state().cluster), before)

    def announce(self, agent, build):
        agent.agent.pools.add_tags({"build": build})
        self.cluster.advance(2)

    def test_permissions(self):
        """The request needs C{acl:write}, and the progress C{acl:read}."""
        self.begin()
        reader = self.put("acl/token", READER)["SecretID"]
        self.assertRefused("acl:write", status=403, token=reader)
        reads = [self.ask(self.agent, "GET", "/v1/operator/secrets", token=one).status for one in (reader, "")]
        self.assertEqual(reads, [200, 403])

    def test_badSecret(self):
        """The secret must be a UUID that no token has."""
        self.begin()
        for secret, text in (("", "needs the SecretID"), ("word", "not a valid UUID"), (self.token, "already in use")):
            self.assertRefused(text, {"SecretID": secret})

    def test_anonymousWriter(self):
        """The anonymous token cannot be ended, so it must not have C{acl:write}."""
        self.begin()
        self.put(f"acl/token/{ANONYMOUS}", MANAGEMENT)
        self.assertRefused("the anonymous token")

    def test_agentWithWriter(self):
        """An agent's token must not have C{acl:write}."""
        self.begin()
        self.put(f"acl/token/{self.state().agent('server1').dns_accessor}", MANAGEMENT | {"Local": True})
        self.assertRefused("of the agent server1 has acl:write")

    def test_olderServer(self):
        """A server of an earlier release is named, also in another datacenter."""
        self.begin(datacenters=TWO)
        self.announce(self.leader("dc2"), "1.21.4:txconsul-0.17.0")
        self.assertRefused("the server dc2-server1.dc2 runs Consul or an earlier release")

    def test_clientOfConsul(self):
        """A client agent of Consul is an obstacle, and one of an earlier release is only named."""
        self.begin(1, 1)
        self.announce(self.agent, "1.21.4:txconsul-0.17.0")
        self.assertEqual((self.status()["Older"], self.status()["Obstacles"] or []), (["client1"], []))
        self.announce(self.agent, "1.21.4:59b8b905")
        self.assertRefused("the agent client1 runs Consul")

    def test_twoAtOnce(self):
        """Of two requests at once, the second is refused."""
        self.begin(3)
        for secret in (NEW, NEWER):
            body = json.dumps({"SecretID": secret}).encode()
            self.agent.request("PUT", "/v1/operator/secrets", body, {"X-Consul-Token": self.token})
        self.cluster.advance(1)
        self.assertEqual([self.works(self.agent, one) for one in (NEW, NEWER)], [True, False])


@slow
class ReplacementTests(ReplacingTestCase):
    """What a replacement changes, and what it keeps."""

    def test_everything(self):
        """A request in a secondary replaces all of the cluster's secrets, and deletes the writers and invitations."""
        self.patch(phases, "BATCH", 1)
        self.begin(1, 1, TWO)
        self.agent = self.cluster["dc2-client1"]
        self.put("acl/token", MANAGEMENT | {"Local": True})
        for name in TWO:
            self.cluster.invite("client", self.leader(name))
        known, roots = self.secrets(), {self.state(name).cluster.authority.roots[-1] for name in TWO}
        self.replace()
        self.assertReplaced(known)
        self.assertEqual(len(self.secrets()), 3 + 2 * len(self.cluster.agents))
        self.assertEqual([self.state(name).invitations for name in TWO], [{}, {}])
        self.assertFalse(roots & {root for name in TWO for root in self.state(name).cluster.authority.roots})

    def test_rightsOfAgents(self):
        """An agent's new token has the rights of its former one, and a deleted DNS token gets no successor."""
        self.begin()
        before = self.state().agent("server1")
        own = self.get(self.agent, f"/v1/acl/token/{before.token_accessor}")
        self.put(f"acl/token/{before.token_accessor}", own | {"ServiceIdentities": [{"ServiceName": "web"}]})
        self.ask(self.agent, "DELETE", f"/v1/acl/token/{before.dns_accessor}")
        self.replace()
        credentials = secured(self.agent).credentials
        token = self.ask(self.agent, "GET", "/v1/acl/token/self", token=credentials.agent_token).json()
        self.assertNotEqual(token["AccessorID"], before.token_accessor)
        self.assertEqual((token["ServiceIdentities"], credentials.dns_token), ([{"ServiceName": "web"}], ""))

    def test_anonymousGainsWrite(self):
        """An anonymous token that gains C{acl:write} has no rights at any agent, and other tokens go on working."""
        self.begin(1, 1)
        self.replace()
        self.put(f"acl/token/{ANONYMOUS}", MANAGEMENT)
        self.cluster.advance(31)
        for agent in self.leader(), self.agent:
            self.get(agent, "/v1/acl/token/self")
            for path in "acl/tokens", "agent/self":
                self.assertEqual(self.ask(agent, "GET", f"/v1/{path}", token="").status, 403)
            own = self.ask(agent, "GET", "/v1/acl/token/self", token="anonymous")
            self.assertIn(b"the anonymous token has acl:write", own.body)
        self.get(self.agent, f"/v1/acl/token/{ANONYMOUS}")
        self.put(f"acl/token/{ANONYMOUS}", READER)
        self.cluster.advance(31)
        self.assertEqual(self.ask(self.agent, "GET", "/v1/agent/self", token="").status, 200)

    def test_handSetTokens(self):
        """A client agent with a dead agent token and a DNS token of C{set-agent-token} returns to the cluster's."""
        self.begin(1, 1)
        self.put("agent/token/dns", {"Token": self.put("acl/token", {})["SecretID"]})
        self.put("agent/token/agent", {"Token": OTHER_ID})
        self.replace()
        credentials, tokens = secured(self.agent).credentials, self.agent.agent.tokens
        self.assertEqual((tokens.agent, tokens.dns), (credentials.agent_token, credentials.dns_token))

    def test_writerInFlight(self):
        """A token that gets C{acl:write} while the others are ended is deleted too, and the status says so."""
        self.begin(3)
        headers, store = {"X-Consul-Token": self.token}, self.agent.agent.server.store
        self.agent.request("PUT", "/v1/operator/secrets", json.dumps({"SecretID": NEW}).encode(), headers)
        self.cluster.until(lambda: any("deleted-tokens" in key for key in store.tables.metadata.rows))
        made = self.cluster.result(self.agent.request("PUT", "/v1/acl/token", json.dumps(MANAGEMENT).encode(), headers))
        self.cluster.advance(1)
        self.token = NEW
        self.assertNotIn(made.json()["SecretID"], self.secrets())
        self.assertTrue(self.status()["WasContested"])

    def test_failureAfterSuccessor(self):
        """After a failed step, the leader goes on, and stores no replication token without the number."""
        self.begin()
        former, body = self.state().cluster.replication_token, json.dumps({"SecretID": NEW}).encode()
        with patch.object(beginning, "delete_writers", lambda writer, spared: fail(Unavailable())):
            self.agent.request("PUT", "/v1/operator/secrets", body, {"X-Consul-Token": self.token})
            self.cluster.advance(1)
        self.assertEqual((self.works(self.agent, NEW), self.state().cluster.replication_token), (True, former))
        self.cluster.until(lambda: self.state().cluster.replication_token != former)
        self.assertTrue(self.state().cluster.replacement.number)

    def test_replicationTokenWithoutWrite(self):
        """The replication token is deleted although its policy has lost C{acl:write}."""
        self.begin()
        policy = self.get(self.agent, f"/v1/acl/policy/{REPLICATION_POLICY_ID}")
        self.put(f"acl/policy/{REPLICATION_POLICY_ID}", policy | {"Rules": 'operator = "write"'})
        former = self.state().cluster.replication_token
        self.request_replacement()
        self.assertNotIn(former, self.secrets())

    def test_presenceWithFormerToken(self):
        """An agent's report of its presence counts while it still has its former token."""
        self.begin()
        former = self.state().agent("server1").token_accessor
        self.request_replacement()
        self.cluster.until(lambda: self.state().cluster.replacement.phase == FETCHING)
        takeover = self.agent.agent.server.context.secure.takeover
        self.successResultOf(takeover.report("server1", former, False))

    def test_lateAgent(self):
        """The status names an agent that is off, until it has fetched its secrets after two replacements."""
        self.begin(1, 2)
        known, absent = self.secrets(), self.cluster["client2"]
        absent.kill()
        self.replace()
        self.replace(NEWER)
        self.cluster.advance(2)
        self.assertEqual(self.status()["Late"], [{"Name": "client2", "Reason": "failed"}])
        absent.start()
        self.assertReplaced(known)
        self.wait(lambda: not self.status()["Late"])

    def test_oldCopiesOfRoot(self):
        """The agents' chains are valid under the old root until the next rotation."""
        self.begin()
        old = {fingerprint(self.state().cluster.authority.roots[0])}

        def is_valid():
            own = secured(self.agent).credentials
            chain = [*map(read_certificate, ordinary_chain(own.certificate, own.authority))]
            root = read_certificate(own.authority.links[0])
            return not chain_problem([*chain, root], old, server_name("dc1", own.domain), self.agent.date)

        self.replace()
        self.assertTrue(is_valid())
        self.put("operator/authority/rotate?distrust")
        self.cluster.advance(2)
        self.assertFalse(is_valid())

    def test_dnsBetweenDatacenters(self):
        """An agent's DNS token reads the other datacenter at all times, also when the former global token expires."""
        self.begin(datacenters=TWO)
        self.request_replacement()
        for _ in range(50):
            for name, other in (TWO, reversed(TWO)):
                server = self.leader(name)
                nodes = self.ask(
                    server, "GET", f"/v1/catalog/nodes?dc={other}", token=secured(server).credentials.dns_token
                )
                self.assertEqual((nodes.status, nodes.body.count(b'"Node":')), (200, 1), nodes.body)
            self.cluster.advance(0.5)
        self.assertNotIn(self.state().cluster.replacement.former_dns_token, self.secrets())

    def test_history(self):
        """The history has the new management token with the caller as its author, and no token of an agent."""
        self.begin()
        caller, index = self.get(self.agent, "/v1/acl/token/self")["AccessorID"], self.agent.agent.server.store.index
        self.replace()
        rows = [row for row in self.get(self.agent, "/v1/txconsul/history")["Changes"] if row["Index"] > index]
        created = [row["Author"]["AccessorID"] for row in rows if "replace-secrets" in row["Name"]]
        self.assertEqual(created, [caller])
        self.assertEqual([row for row in rows if "server1" in row["Name"]], [])

    def test_losses(self):
        """The status names a prepared query with a token that would be ended, and rights of the replication token."""
        self.begin()
        self.assertFalse(self.status()["Losses"])
        query = {"Name": "db", "Token": self.token, "Service": {"Service": "db"}}
        self.ask(self.agent, "POST", "/v1/query", query)
        token = self.ask(self.agent, "GET", "/v1/acl/token/self", token=self.state().cluster.replication_token).json()
        self.put(f"acl/token/{token['AccessorID']}", token | {"Policies": token["Policies"] + READER["Policies"]})
        self.assertRegex("; ".join(self.status()["Losses"]), "prepared query db.*added to the replication token")


@slow
class OtherFeaturesTests(ReplacingTestCase):
    """Features with secrets or connections of their own go on."""

    def copying(self, *, has_token=False):
        """Start two datacenters, of which the second copies keys from the first."""
        self.begin(datacenters=TWO)
        far = self.leader("dc2")
        far.kill()
        row = {"prefix": "shared/", "source_datacenter": "dc1"}
        far.configuration["kv_replication"] = [row | {"token": self.token} if has_token else row]
        far.start()
        self.cluster.advance(5)

    def test_keyReplication(self):
        """C{kv_replication} goes on with the new replication token, and deletes no key meanwhile."""
        self.copying()
        policy = self.get(self.agent, f"/v1/acl/policy/{REPLICATION_POLICY_ID}")
        rules = policy["Rules"] + 'key_prefix "shared/" { policy = "read" }'
        self.put(f"acl/policy/{REPLICATION_POLICY_ID}", policy | {"Rules": rules})

        def copied(key):
            self.put(f"kv/{key}", b"x")
            self.wait(lambda: self.ask(self.agent, "GET", f"/v1/kv/{key}?dc=dc2").status == 200, 60)
            return self.get(self.agent, f"/v1/kv/{key}?dc=dc2")

        before = copied("shared/before")
        self.replace()
        copied("shared/after")
        self.assertEqual(self.get(self.agent, "/v1/kv/shared/before?dc=dc2"), before)

    def test_keyReplicationWithWriter(self):
        """The status names a C{kv_replication} whose own token would be ended."""
        self.copying(has_token=True)
        self.assertRegex(self.status("dc2")["Losses"][0], 'kv_replication of "shared/" from dc1')

    def test_peering(self):
        """A peering goes on, also over a new connection."""
        self.begin(datacenters=TWO, configuration={"ports": {"grpc_tls": 8503}})
        token = self.ask(self.agent, "POST", "/v1/peering/token", {"PeerName": "two"}).json()["PeeringToken"]
        far = self.leader("dc2")
        self.ask(far, "POST", "/v1/peering/establish", {"PeerName": "one", "PeeringToken": token})
        self.replace()
        far.kill()
        far.start()
        services = [{"Name": "web", "Consumers": [{"Peer": "two"}]}]
        self.put("config", {"Kind": "exported-services", "Name": "default", "Services": services})
        self.put("agent/service/register", {"Name": "web", "Port": 80})
        self.cluster.advance(5)
        self.wait(lambda: b'"web"' in self.ask(far, "GET", "/v1/health/service/web?peer=one").body)

    def test_vault(self):
        """Vault goes on as the mesh's CA, with the same root."""
        self.begin(1, 1)
        MockVault(self.cluster.wire.host("vault", "10.9.0.1"), lambda: self.agent.date)
        self.put("connect/ca/configuration", vault_settings())
        root = self.get(self.agent, "/v1/connect/ca/roots")["ActiveRootID"]
        self.replace()
        self.get(self.agent, "/v1/agent/connect/ca/leaf/web")
        self.assertEqual(self.get(self.agent, "/v1/connect/ca/roots")["ActiveRootID"], root)

    def test_scheduledSnapshots(self):
        """Scheduled snapshots go on."""
        path = Path(self.mktemp()).absolute()
        path.mkdir()
        schedule = {"snapshot": {"interval": "60s"}, "local_storage": {"path": str(path)}}
        self.begin(configuration={"snapshot_agent": schedule})
        self.replace()
        before = set(path.iterdir())
        self.cluster.advance(65)
        self.assertTrue(set(path.iterdir()) - before)


@slow
class SecondaryTests(ReplacingTestCase):
    """How a secondary datacenter follows."""

    def test_ownReplicationToken(self):
        """A secondary's server drops a replication token that was set by hand, and gets the new management token."""
        self.begin(datacenters=TWO)
        own, far = self.put("acl/token", {"Policies": [{"Name": "txconsul-replication"}]}), self.leader("dc2")
        self.put("agent/token/replication", {"Token": own["SecretID"]}, far)
        self.replace()
        self.wait(lambda: self.manages(far), 5)

    def test_writesInFlight(self):
        """Each token that a leaked one creates there until its end is older than the replacement."""
        self.begin(datacenters=TWO)
        far, headers, indexes = self.leader("dc2"), {"X-Consul-Token": self.token}, []
        far.disk.sync_seconds = lambda: 0.01

        def create(response=None):
            if response is None or response.status == 200:
                indexes.append(response.json()["CreateIndex"] if response else 0)
                body = json.dumps(MANAGEMENT | {"Local": True}).encode()
                far.request("PUT", "/v1/acl/token", body, headers).addCallback(create)

        create()
        self.replace()
        self.assertTrue(0 < max(indexes) <= self.state("dc2").cluster.replacement.index)

    def test_droppedNumber(self):
        """A secondary with the new replication token replaces nothing if a leader of 0.17.0 has dropped the number."""
        self.begin(datacenters=TWO)
        self.replace()
        far = self.leader("dc2")
        local, writer = self.put("acl/token", MANAGEMENT | {"Local": True}, far), far.agent.server.context.secure
        self.cluster.result(writer.exclusively(lambda: writer.change_cluster(replacement=StoredReplacement())))
        self.cluster.until(lambda: self.state("dc2").cluster.replacement.number)
        self.assertTrue(self.works(far, local["SecretID"]))

    def test_numberAhead(self):
        """The number grows although the clock is behind the last one, so the secondary follows again."""
        self.begin(datacenters=TWO)
        self.step_clocks(1800)
        self.replace()
        self.step_clocks(-1800)
        former = secured(self.leader("dc2")).credentials.agent_token
        self.replace(NEWER)
        self.assertNotIn(former, self.secrets())

    def test_agentWithWriter(self):
        """An agent whose token has C{acl:write} gets an ordinary one, since the primary's leader knew no obstacle."""
        self.begin(datacenters=TWO)
        far = self.leader("dc2")
        self.put(f"acl/token/{self.state('dc2').agent(far.name).token_accessor}", MANAGEMENT | {"Local": True}, far)
        self.replace()
        self.assertTrue(self.is_current(far))
        self.assertFalse(self.manages(far, secured(far).credentials.agent_token))


@slow
class RestoreTests(ReplacingTestCase):
    """No restore brings a replaced secret back."""

    def save(self, agent):
        return self.ask(agent, "GET", "/v1/snapshot").body

    def rebuild_primary(self):
        server = self.leader()
        server.kill()
        server.rebuild(OTHER_ID)
        server.start()
        self.cluster.until(lambda: "management.token" in server.files, 30)
        self.token = server.files["management.token"].decode().strip()
        return server

    def test_afterwards(self):
        """A snapshot from before has none of the old tokens after its restore."""
        self.begin(1, 1)
        known, archive = self.secrets(), self.save(self.agent)
        self.replace()
        self.put("snapshot", archive)
        self.assertReplaced(known)

    def test_meanwhile(self):
        """A restore keeps the former tokens while the agents fetch their new ones, and the replacement goes on."""
        self.begin(1, 1)
        known, archive = self.secrets(), self.save(self.agent)
        self.request_replacement()
        self.cluster.until(lambda: self.state().cluster.replacement.phase == FETCHING)
        self.put("snapshot", archive, self.leader())
        self.assertReplaced(known)

    def test_newServers(self):
        """On new servers, an unfinished replacement is finished, and no token counts as older."""
        self.begin(1, 1)
        known = self.secrets()
        self.request_replacement()
        self.cluster.until(lambda: self.state().cluster.replacement.phase == FETCHING)
        archive = self.save(self.leader())
        self.put("snapshot", archive, self.rebuild_primary())
        self.assertReplaced(known)
        self.assertEqual(self.status()["Index"], 0)

    def test_newPrimaryWithoutReplacement(self):
        """The restore of a primary onto new servers is no replacement, so a secondary keeps its writers."""
        self.begin(datacenters=TWO)
        local = self.put("acl/token", MANAGEMENT | {"Local": True}, self.leader("dc2"))["SecretID"]
        archive = self.save(self.agent)
        self.put("snapshot", archive, self.rebuild_primary())
        self.wait(lambda: self.state("dc2").cluster.replication_token == self.state().cluster.replication_token, 120)
        self.assertIn(local, self.secrets())

    def test_newSecondary(self):
        """A secondary from an earlier snapshot follows again, and gets back its copy of the management token."""
        self.begin(datacenters=TWO)
        far = self.leader("dc2")
        leaked, archive = self.put("acl/token", MANAGEMENT | {"Local": True}, far)["SecretID"], self.save(far)
        self.replace()
        far.kill()
        far.rebuild(OTHER_ID)
        far.invitation = self.put("invitation", {"Role": "datacenter", "Datacenter": "dc2", "Replace": True})[
            "Invitation"
        ]
        far.start()
        self.cluster.advance(20)
        self.put("snapshot", archive, far)
        self.cluster.until(lambda: self.is_done("dc2", self.state().cluster.replacement.number), 90)
        self.wait(lambda: self.manages(far), 5)
        self.assertFalse(self.works(far, leaked))
