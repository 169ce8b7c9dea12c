"""A secondary datacenter takes over as the primary. At each step, all proxies accept each other's certificates."""

import jwt
from twisted.internet.task import deferLater

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import BEHIND
from tests.agent.cluster.job_statuses import statuses
from tests.agent.cluster.mesh_trust import MeshTrust
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from tests.providers.jwt_keys import KEY, PUBLIC
from tests.providers.vault.mock_vault import ROOT_TOKEN, MockVault
from tests.transports.mesh_gateway.datacenters import SECRET, FederationTestCase
from txconsul.leader.mesh import ca
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.providers.auth_methods import AuthMethods
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

ENTRY = {"Kind": "service-defaults", "Name": "web", "Protocol": "http"}


class PromotionTestCase(LoggingTestCase):
    def begin(self, servers=None, clients=(), connect=None, **keys):
        """
        @param servers: their number by datacenter.
        @param clients: the datacenters with a client agent.
        @param connect: that section by datacenter.
        """
        servers = servers or {"dc1": 1, "dc2": 1}
        keys = {"primary_datacenter": "dc1", "performance": {"raft_multiplier": 1}, **keys}
        self.cluster = cluster = MemoryCluster(1, datacenters=[*servers], configuration=keys)
        self.vault = MockVault(cluster.wire.host("vault", "10.9.0.1"), lambda: BEGAN_UTC + cluster.clock.now)
        for datacenter, count in servers.items():
            for _ in range(count - 1):
                cluster.add(datacenter=datacenter)
        for datacenter in clients:
            cluster.add(server=False, datacenter=datacenter)
        for agent in cluster.servers:
            datacenter = agent.configuration["datacenter"]
            agent.configuration["bootstrap_expect"] = servers[datacenter]
            agent.configuration["retry_join"] = [other.name for other in self.servers(datacenter)]
            agent.configuration["retry_join_wan"] = [other.name for other in cluster.servers]
            agent.configuration["connect"] = (connect or {}).get(datacenter, {})
        self.addCleanup(cluster.stop)
        cluster.start().advance(12)
        self.trust = MeshTrust(cluster, ROOT if "acl" in keys else "")
        self.trust.check(fresh=True)
        (self.old,) = self.trust.active_roots()

    def servers(self, datacenter):
        return [agent for agent in self.cluster.servers if agent.configuration["datacenter"] == datacenter]

    def leader(self, datacenter="dc2"):
        self.cluster.until(lambda: self.cluster.leader(datacenter) is not None)
        return self.cluster.leader(datacenter)

    def lose(self, datacenter="dc1"):
        for agent in self.servers(datacenter):
            agent.kill()
        self.trust.forget(self.servers(datacenter))

    def restart(self, agent, primary="dc2", seconds=4):
        """@param primary: empty for a configuration without the key."""
        self.cluster.result(agent.stop())
        agent.configuration.pop("primary_datacenter", None)
        agent.configuration |= {"primary_datacenter": primary} if primary else {}
        agent.start()
        self.leader(agent.configuration["datacenter"])
        self.cluster.advance(seconds)
        self.trust.check(fresh=True)

    def lead(self, agent):
        self.cluster.result(
            self.leader(agent.configuration["datacenter"]).agent.server.consensus.transfer_leadership(agent.node_id)
        )
        self.cluster.until(lambda: agent.leads)

    def root_ids(self, name="dc2-server1"):
        return {root["ID"] for root in self.trust.roots[name]["Roots"]}

    def job_error(self, name):
        job = statuses(self.leader()).get((name, ""))
        return job.last_error if job else ""

    def assert_old_root(self, seconds=20):
        self.cluster.advance(seconds)
        self.trust.check(fresh=True)
        self.assertEqual(self.trust.active_roots(), {self.old})

    def assert_new_root(self):
        """All sign under one new root in the same trust domain, and still trust the old one."""
        domains = {roots["TrustDomain"] for roots in self.trust.roots.values()}
        for _ in range(5):
            self.cluster.advance(5)
            self.trust.check(fresh=True)
        (new,) = self.trust.active_roots()
        self.assertNotEqual(new, self.old)
        for name, roots in self.trust.roots.items():
            self.assertEqual((self.root_ids(name), {roots["TrustDomain"]}), ({self.old, new}, domains))

    def done(self, agent, method, path, body=b""):
        response = ask(agent, method, path, body)
        self.assertEqual(response.status, 200, response.text)
        return response.json() if response.body else None

    def assert_refuses_writes(self, agent, words):
        for path, body in (("config", ENTRY), ("acl/policy", {"Name": "new"}), ("acl/token", {})):
            self.assertIn(words, ask(agent, "PUT", path, body).text)


@slow
class BuiltinTests(PromotionTestCase):
    def test_lostPrimary(self):
        """
        After the loss of the primary datacenter, dc2 accepts global writes only once all three voters name it as
        primary. Its new CA root becomes active only once dc3 names it too. Leaders change in between.
        """
        self.begin({"dc1": 1, "dc2": 3, "dc3": 1}, clients=["dc2"], acl=acl(enable_token_replication=True))
        first, second, third = self.servers("dc2")
        client, other = self.cluster["dc2-client1"], self.cluster["dc3-server1"]
        self.lose()
        self.restart(first)
        if first.leads:
            self.lead(third)
        self.cluster.advance(6)
        self.assertIn(": dc2-server2, dc2-server3", self.job_error("takeover"))
        self.restart(second, primary="")
        if not first.leads:
            self.lead(first)
        self.trust.watch(2)
        self.trust.check(fresh=True)
        self.assertIn(": dc2-server2, dc2-server3", self.job_error("takeover"))
        self.assertTrue(self.lines('do not announce primary_datacenter = "dc2": dc2-server2, dc2-server3'))
        self.assert_refuses_writes(second, "dc2-server2, dc2-server3")
        self.assert_refuses_writes(third, "no longer replicates from dc1")
        self.assertIn("no longer allowed", ask(client, "PUT", "acl/bootstrap", secret="").text)
        self.done(client, "PUT", "acl/token", {"Local": True})
        self.assertEqual(self.root_ids(), {self.old})

        self.restart(second)
        self.restart(third, seconds=6)
        self.assertEqual((len(self.root_ids()), self.job_error("takeover")), (2, ""))
        self.assertIn("no longer allowed", ask(client, "PUT", "acl/bootstrap", secret="").text)
        token = self.done(client, "PUT", "acl/token", {})
        self.done(client, "PUT", "config", ENTRY)
        self.done(client, "PUT", "connect/intentions/exact?source=a&destination=b", {"Action": "deny"})
        self.done(client, "PUT", "config", {"Kind": "exported-services", "Name": "default"})
        self.done(client, "POST", "peering/token", {"PeerName": "unused"})
        self.lead(second if first.leads else first)
        self.assert_old_root()
        self.assertEqual(self.job_error("new_root"), 'datacenter dc3 needs primary_datacenter = "dc2"')

        self.restart(other)
        self.assert_new_root()
        self.done(other, "GET", f"acl/token/{token['AccessorID']}")
        self.done(other, "GET", "config/service-defaults/web")

    def test_plannedMove(self):
        """
        In a planned move of the primary role, the old CA root stays active until the old primary names the new one.
        Writes are then forwarded to the new primary, and the old root is dropped after about 290 hours.
        """
        self.patch(ca, "CHECK_SECONDS", 10)
        self.begin()
        old, new = self.cluster["server1"], self.cluster["dc2-server1"]
        self.restart(new)
        self.assert_old_root()
        self.restart(old)
        self.assert_new_root()
        for agent in (old, new):  # the keys of their former roles are deleted
            self.assertEqual(len(agent.agent.server.store.tables.ca_builtin.rows), 1)
        self.done(old, "PUT", "config", ENTRY)
        self.done(new, "GET", "config/service-defaults/web")
        for hours in (70, 70, 70, 70, 10):  # leaders count jumps from the third on
            self.assertIn(self.old, self.root_ids("server1"))
            for agent in (old, new):
                agent.wall_offset += hours * 3600
            self.cluster.advance(70)
            self.trust.check()
        self.assertNotIn(self.old, self.root_ids() | self.root_ids("server1"))

    def test_oldPrimaryFirst(self):
        """While each datacenter names the other, both sign, and writes are not forwarded in a circle."""
        self.begin()
        old, new = self.cluster["server1"], self.cluster["dc2-server1"]
        self.restart(old)
        for agent in (old, new):
            self.assertIn("name each other", ask(agent, "PUT", "config", ENTRY).text)
        self.restart(new)
        self.assert_new_root()

    def test_forgottenSetting(self):
        """A secondary that forgets C{primary_datacenter} does not take over, and works again with the setting back."""
        self.begin(acl=acl(enable_token_replication=True))
        server = self.cluster["dc2-server1"]
        self.restart(server, primary="")
        self.assert_old_root()
        self.assertEqual(self.root_ids(), {self.old})
        self.assert_refuses_writes(server, "not the primary datacenter yet")
        self.restart(server, primary="dc1")
        self.done(server, "PUT", "config", ENTRY)

    def test_oldSettingReturns(self):
        """
        After a promotion, a leader that restarts with the old C{primary_datacenter} keeps the new root and data. The
        old primary can then return as a secondary and gets that data.
        """
        self.begin({"dc1": 1, "dc2": 2})
        old, (first, second) = self.cluster["server1"], self.servers("dc2")
        self.lose()
        self.restart(first)
        self.restart(second)
        self.assert_new_root()
        self.done(first, "PUT", "config", ENTRY)
        old.start()
        self.restart(second, primary="dc1")
        if not second.leads:
            self.lead(second)
        self.assert_new_root()
        self.done(first, "GET", "config/service-defaults/web")
        self.assertIn("dc2 is still the primary", self.job_error("takeover"))
        self.restart(second)
        self.restart(old, seconds=8)
        self.trust.agents.append(old)
        self.assert_new_root()
        self.done(old, "GET", "config/service-defaults/web")

    def test_oneVoterOfThePrimary(self):
        """The primary does not follow another datacenter by the setting of one voter, whichever server leads."""
        self.begin({"dc1": 2, "dc2": 1})
        first, second = self.servers("dc1")
        self.restart(self.cluster["dc2-server1"])
        self.done(first, "PUT", "config", ENTRY)
        self.restart(first)
        for leader in (first, second):
            if not leader.leads:
                self.lead(leader)
            self.cluster.advance(3)
            self.done(leader, "GET", "config/service-defaults/web")
            self.assertIn("cannot be changed now", ask(leader, "PUT", "config", ENTRY).text)

    def test_silentSecondary(self):
        """
        A new root waits for a silent secondary, which may still run, until the operator ends the wait. The old root
        stays trusted.
        """
        self.begin({"dc1": 1, "dc2": 1, "dc3": 1})
        server = self.cluster["dc2-server1"]
        self.lose()
        self.cluster.part(["dc2-server1"], ["dc3-server1"])
        self.restart(server)
        self.assert_old_root(40)
        self.assertIn("datacenter dc3 does not respond", self.job_error("new_root"))
        configuration = self.done(server, "GET", "connect/ca/configuration")
        changed = {**configuration, "Config": {**configuration["Config"], "PrivateKeyBits": 384}}
        self.assertIn("still signs with", ask(server, "PUT", "connect/ca/configuration", changed).text)
        self.done(server, "PUT", "connect/ca/configuration", {**configuration, "ForceWithoutCrossSigning": True})
        self.assertRaises(AssertionError, self.trust.check, fresh=True)  # the check finds what waiting prevents
        self.cluster.mend()
        self.trust.forget(self.servers("dc3"))
        self.assert_new_root()

    def test_intermediateEnds(self):
        """The new root does not wait longer than the old intermediate certificate can sign."""
        self.begin()
        self.restart(self.cluster["dc2-server1"])
        self.trust.forget(self.servers("dc1"))
        self.cluster["dc2-server1"].wall_offset += 363 * 86400
        self.cluster.advance(70)
        self.assert_new_root()


def vault(intermediate, root=None):
    keys = {"Address": "http://vault:8200", "Token": ROOT_TOKEN, "IntermediatePKIPath": intermediate}
    return {"ca_provider": "vault", "ca_config": keys | ({"RootPKIPath": root} if root else {})}


@slow
class FirstWriteTests(PromotionTestCase):
    """A promoted server stops right after its first write, and returns as a secondary of the former primary."""

    def assert_kept(self, path, body, listing):
        self.begin(acl=acl(enable_token_replication=True))
        server = self.cluster["dc2-server1"]
        self.cluster.result(server.stop())
        server.configuration["primary_datacenter"] = "dc2"
        self.slow_down_promotion()
        server.start()
        self.leader()
        self.done(server, "PUT", path, body)
        server.kill()
        server.configuration["primary_datacenter"] = "dc1"
        server.start()
        self.cluster.advance(20)
        self.assertIn("first-write", ask(server, "GET", listing).text)

    def slow_down_promotion(self):
        """Let the promotion's entries take half a second, as on a slow disk."""
        store, clock = PrimaryAgreement.store_promotion, self.cluster.clock

        async def store_slowly(agreement, id):
            await deferLater(clock, 0.5)
            await store(agreement, id)

        self.patch(PrimaryAgreement, "store_promotion", store_slowly)

    def test_configEntry(self):
        """Replication does not delete a config entry that was written at the start of a promotion."""
        self.assert_kept("config", ENTRY | {"Name": "first-write"}, "config/service-defaults")

    def test_policy(self):
        """Replication does not delete a policy that was written at the start of a promotion."""
        self.assert_kept("acl/policy", {"Name": "first-write"}, "acl/policies")

    def test_token(self):
        """Replication does not delete a global token that was written at the start of a promotion."""
        self.assert_kept("acl/token", {"Description": "first-write"}, "acl/tokens")

    def test_otherWritesOfTokens(self):
        """Cloning and deleting a global token, and a logout with one, wait for the promotion."""
        self.begin(acl=acl(enable_token_replication=True))
        old, server = self.cluster["server1"], self.cluster["dc2-server1"]
        method = {"Name": "m", "Type": "jwt", "TokenLocality": "global", "Config": {"JWTValidationPubKeys": [PUBLIC]}}
        method["Config"]["JWTSupportedAlgs"] = ["ES256"]
        login = {"AuthMethod": "m", "BearerToken": jwt.encode({"nbf": 1, "exp": 2**32}, KEY, "ES256")}
        self.done(old, "PUT", "acl/auth-method", method)
        self.done(old, "PUT", "acl/binding-rule", {"AuthMethod": "m", "BindType": "service", "BindName": "web"})
        secret = ask(old, "POST", "acl/login", login, "").json()["SecretID"]
        first, second = (self.done(old, "PUT", "acl/token", {})["AccessorID"] for _ in range(2))
        self.cluster.advance(5)
        self.cluster.result(server.stop())
        server.configuration["primary_datacenter"] = "dc2"
        self.slow_down_promotion()
        server.start()
        self.leader()
        requests = [
            server.request(verb, f"/v1/acl/{path}", b"{}", {"X-Consul-Token": token})
            for verb, path, token in (
                ("PUT", f"token/{first}/clone", ROOT),
                ("DELETE", f"token/{second}", ROOT),
                ("POST", "logout", secret),
            )
        ]
        responses = [*map(self.cluster.result, requests)]
        self.assertEqual([one.text for one in responses if one.status != 200], [])

    def test_login(self):
        """A login for a global token waits while a former primary is promoted again, also if its provider is remote."""
        identify = AuthMethods.identify
        self.patch(AuthMethods, "identify", lambda *given: deferLater(self.cluster.clock, 0.01, identify, *given))
        self.begin(acl=acl(enable_token_replication=True))
        server = self.cluster["dc2-server1"]
        method = {"Name": "m", "Type": "jwt", "TokenLocality": "global", "Config": {"JWTValidationPubKeys": [PUBLIC]}}
        method["Config"]["JWTSupportedAlgs"] = ["ES256"]
        login = {"AuthMethod": "m", "BearerToken": jwt.encode({"nbf": 1, "exp": 2**32}, KEY, "ES256")}
        self.slow_down_promotion()
        for step, primary in enumerate(("dc2", "dc1", "dc2")):
            self.cluster.advance(20)
            self.cluster.result(server.stop())
            server.configuration["primary_datacenter"] = primary
            server.start()
            self.leader()
            if step == 0:
                self.done(server, "PUT", "acl/auth-method", method)
                self.done(server, "PUT", "acl/binding-rule", {"AuthMethod": "m", "BindType": "node", "BindName": "a"})
        response = ask(server, "POST", "acl/login", login, "")
        self.assertEqual(response.status, 200, response.text)


@slow
class VaultTests(PromotionTestCase):
    @slow
    def test_ownRoot(self):
        """
        With Vault, a promoted secondary reports that it lacks a root PKI path until its CA configuration is updated.
        Its new root becomes active once the old primary follows.
        """
        self.begin(connect={"dc1": vault("dc1", "root1"), "dc2": vault("dc2")})
        server = self.cluster["dc2-server1"]
        server.configuration["connect"] = vault("dc2", "root2")
        self.restart(server)
        self.assertIn("root PKI", self.job_error("ca_maintenance"))
        body = {"Provider": "vault", "Config": vault("dc2", "root2")["ca_config"]}
        self.done(server, "PUT", "connect/ca/configuration", body)
        self.assert_old_root()
        self.assertEqual(len(self.root_ids()), 2)
        self.restart(self.cluster["server1"])
        self.assert_new_root()

    def test_leaderEndsWhileActivating(self):
        """
        If the server is killed while it activates the new root in Vault, that root is active right after its restart.
        """
        self.begin(connect={"dc1": vault("dc1", "root1"), "dc2": vault("dc2", "root2")})
        server = self.cluster["dc2-server1"]
        self.lose()
        self.restart(server)
        self.vault.before = lambda request: request.path.endswith("auto-tidy") and server.kill()
        self.cluster.until(lambda: not server.is_up, 60)
        self.vault.before = lambda request: None
        server.start()
        self.leader()
        self.cluster.advance(1)
        self.trust.check(fresh=True)
        self.assertNotIn(self.old, self.trust.active_roots())

    @slow
    def test_sharedRoot(self):
        """The root stays, and the new primary signs intermediate certificates under it."""
        self.begin({"dc1": 1, "dc2": 1, "dc3": 1}, connect={"dc1": vault("dc1", "root"), "dc2": vault("dc2", "root")})
        self.lose()
        self.restart(self.cluster["dc2-server1"])
        other = self.cluster["dc3-server1"]
        self.restart(other, seconds=8)
        self.done(other, "PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.assert_old_root(5)
        self.assertEqual(self.root_ids(), {self.old})


@slow
class PrimaryDutiesTests(PromotionTestCase):
    def test_withoutTokens(self):
        """Without token replication, the initial management token works afterwards, and a bootstrap does not."""
        self.begin(acl=acl())
        server = self.cluster["dc2-server1"]
        self.lose()
        self.restart(server)
        self.assertIn("no longer allowed (reset index", ask(server, "PUT", "acl/bootstrap", secret="").text)
        self.assertFalse(self.done(server, "PUT", "acl/token", {})["Local"])
        self.assertFalse(self.done(server, "GET", "acl/replication")["Enabled"])

    def test_anonymousToken(self):
        """
        A promotion succeeds although the anonymous token links to a deleted policy, and the token keeps its other
        policy.
        """
        self.begin(acl=acl(enable_token_replication=True))
        server, path = self.cluster["dc2-server1"], "acl/token/00000000-0000-0000-0000-000000000002"
        ids = [self.done(server, "PUT", "acl/policy", {"Name": name})["ID"] for name in ("kept", "deleted")]
        self.done(server, "PUT", path, {"Policies": [{"ID": id} for id in ids]})
        self.cluster.advance(2)
        self.done(server, "DELETE", f"acl/policy/{ids[1]}")
        self.cluster.advance(2)
        self.restart(server)
        self.assertEqual(self.job_error("takeover"), "")
        self.assertEqual([link["Name"] for link in self.done(server, "GET", path)["Policies"]], ["kept"])

    def test_globalLogin(self):
        """The old primary creates no global token as a secondary, since replication would delete it."""
        self.begin(acl=acl(enable_token_replication=True))
        old = self.cluster["server1"]
        method = {"Name": "m", "Type": "jwt", "TokenLocality": "global", "Config": {"JWTValidationPubKeys": [PUBLIC]}}
        method["Config"]["JWTSupportedAlgs"] = ["ES256"]
        self.done(old, "PUT", "acl/auth-method", method)
        self.done(old, "PUT", "acl/binding-rule", {"AuthMethod": "m", "BindType": "service", "BindName": "web"})
        login = {"AuthMethod": "m", "BearerToken": jwt.encode({"nbf": 1, "exp": 2**32}, KEY, "ES256")}
        self.assertEqual(ask(old, "POST", "acl/login", login, "").status, 200)
        self.restart(self.cluster["dc2-server1"])
        self.restart(old)
        self.assertIn("only be used in the primary", ask(old, "POST", "acl/login", login, "").text)

    @slow
    def test_peer(self):
        """The new root waits for a peer, which then accepts the server's new certificate."""
        self.begin()
        server, peer = self.cluster["dc2-server1"], self.cluster.add(datacenter="dc1")
        peer.configuration = {"server": True, "bootstrap_expect": 1, "datacenter": "other"}
        peer.start()
        self.leader("other")
        token = self.done(server, "POST", "peering/token", {"PeerName": "other"})
        self.done(peer, "POST", "peering/establish", {"PeerName": "dc2", **token})
        self.cluster.advance(2)
        self.lose()
        self.cluster.part([server.name], [peer.name])
        self.restart(server)
        self.assert_old_root()
        self.assertEqual(self.job_error("new_root"), "1 of the cluster peers are not connected")
        self.cluster.mend()
        self.cluster.until(lambda: len(self.done(peer, "GET", "peering/dc2")["PeerCAPems"]) == 2)
        self.assert_old_root(5)
        self.assert_new_root()
        self.restart(server)
        self.cluster.until(lambda: self.done(server, "GET", "peering/other")["StreamStatus"]["LastReceive"], 60)


class GatewayTests(FederationTestCase):
    @slow
    def test_federationAndAutoEncrypt(self):
        """The remaining datacenters find each other through their gateways, and client agents get certificates."""
        self.prepare(1, datacenters=("dc1", "dc2", "dc3"))
        cluster = self.cluster
        old, new, other = cluster.servers
        new.configuration["auto_encrypt"] = {"allow_tls": True}
        clients = [cluster.add(server=False, datacenter="dc2") for _ in range(2)]
        for agent in cluster.agents.values():  # OpenSSL verifies with the real time
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - cluster.clock.now
        for client in clients:
            del cluster.agents[client.name]  # they start later
        self.federate()
        cluster.advance(10)
        cluster.agents |= {client.name: client for client in clients}
        for client in clients:
            tls = {"ca_file": new.configuration["tls"]["internal_rpc"]["ca_file"], "verify_outgoing": True}
            client.configuration |= {"auto_encrypt": {"tls": True}, "tls": {"internal_rpc": tls}}
        clients[0].start()
        cluster.advance(3)
        trust = MeshTrust(cluster, SECRET)
        trust.check()
        before = trust.active_roots()
        old.kill()
        trust.forget([old])
        self.add_gateway("dc3", 2)  # the primary does not learn of it
        del new.configuration["primary_gateways"]
        other.configuration["primary_gateways"] = ["dc2-gateway1"]
        for server in (new, other):
            cluster.result(server.stop())
            server.configuration["primary_datacenter"] = "dc2"
            server.start()
            trust.watch(8, step=4)
        trust.watch(40, step=5)
        self.assertTrue(trust.active_roots().isdisjoint(before))
        self.assertEqual(len(self.ask(new, "GET", "internal/federation-states/mesh-gateways").json()["dc3"]), 2)
        self.assertTrue(self.can_write("dc2", "dc3") and self.can_write("dc3", "dc2"))
        cluster.result(new.stop())  # the first client agent has to show its renewed certificate
        new.start()
        clients[1].start()
        cluster.advance(10)
        for client in clients:
            self.ask(client, "PUT", "config", ENTRY)
        trust.check(fresh=True)
