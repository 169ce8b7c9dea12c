"""C{operator replace-secrets} and C{acl token replace}, and what older tokens may do afterwards."""

import json
from pathlib import Path

import jwt
from msgspec.structs import replace

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.secure.leak_commands import LeakCommandTestCase
from tests.agent.secure.replacing import MANAGEMENT, NEWER
from tests.cli.invoking import invoke
from tests.providers.jwt_keys import KEY, PUBLIC
from txconsul.cli.api_client import APIClient
from txconsul.leader.secure.writer import FORMER_DNS_SECONDS
from txconsul.state.replacement import is_late_copy

WEB = {"ServiceIdentities": [{"ServiceName": "web"}]}
BOTH = ("dc1", "dc2")


class Intercepted:
    """A connection to an agent that calls C{before} with each request, and with a function that sends one."""

    def __init__(self, agent, before):
        self._connected, self._before = Connected(agent), before

    def connect(self, settings):
        send = self._connected.connect(settings)._transport
        return APIClient(settings, lambda request: self._before(request, send) or send(request))


@slow
class ReplaceSecretsTests(LeakCommandTestCase):
    def test_preview(self):
        """Without C{-delete-writers}, the command names the tokens that would end, and changes nothing."""
        self.begin()
        deploy = self.put("acl/token", MANAGEMENT | {"Description": "deploy"})
        said = self.run_command("operator", "replace-secrets", status=1).err
        self.assertIn(f"the token {deploy['AccessorID']} deploy of dc1", said)
        self.assertTrue(self.manages(self.agent, deploy["SecretID"]))

    def test_existingFile(self):
        """An existing file is not replaced, and then nothing changes."""
        self.begin()
        (file := Path(self.mktemp())).write_text("precious")
        self.run_command("operator", "replace-secrets", "-delete-writers", f"-output={file}", status=1)
        self.assertEqual((file.read_text(), self.status()["Number"]), ("precious", 0))

    def test_refusal(self):
        """A refusal ends with status 1 if the old token still works."""
        self.begin()
        self.token = self.put("acl/token", {"Policies": [{"Name": "builtin/global-read-only"}]})["SecretID"]
        self.assertIn("Nothing was changed", self.replace_secrets(status=1))

    def test_repeatedRequest(self):
        """The refusal of a repeated request, whose token has just ended, is no failure."""

        def repeat(request, send):
            if request.method == "PUT":
                send(request)

        self.begin()
        self.replace_secrets(connection=Intercepted(self.agent, repeat))
        self.assertTrue(self.manages(self.agent))

    def test_list(self):
        """Through a secondary's client agent, the command lists what is left in each datacenter, and no secret."""
        self.begin(1, 1, BOTH)
        self.put("acl/token/00000000-0000-0000-0000-000000000002", WEB)
        self.agent = self.cluster["dc2-client1"]
        self.put("acl/token", WEB | {"Local": True})
        self.ask(self.agent, "POST", "/v1/peering/token", {"PeerName": "partner"})
        said = self.replace_secrets()
        for pattern in (
            "dc1: if one of these datacenters .*: dc2",
            "dc1: check what the anonymous token may do",
            "dc2: if one of these newest client agents .*: dc2-client1",
            "dc2: 1 older token still works: txconsul acl token replace -datacenter=dc2",
            "dc2: .*peerings.*: partner",
        ):
            self.assertRegex(said, pattern)
        self.assertEqual([secret for secret in self.secrets() if secret in said], [])

    def test_lateAgent(self):
        """An agent that is off is named with the reason, and makes the status 2."""
        self.begin(1, 1)
        self.agent.kill()
        self.agent = self.leader()
        self.assertRegex(self.replace_secrets(status=2), r"reach a server.*client1 \(has failed\)")

    def test_silentDatacenter(self):
        """A datacenter that does not respond within C{-timeout} is named, and makes the status 2."""
        self.begin(1, 0, BOTH)
        self.leader("dc2").kill()
        self.assertRegex(self.replace_secrets("-timeout=10s", status=2), "dc2: .* The old secrets may work there")


@slow
class TokenReplaceTests(LeakCommandTestCase):
    def replace_tokens(self, *flags, **options):
        outcome = self.run_command("acl", "token", "replace", "-format=json", *flags, **options)
        return json.loads(outcome.out), outcome.err

    def exists(self, token, agent=None):
        return self.ask(agent or self.agent, "GET", "/v1/acl/token/self", token=token["SecretID"]).status == 200

    def test_beforeReplacement(self):
        """Without a replacement of the cluster's secrets, the command refuses."""
        self.begin()
        self.assertIn("replace-secrets", self.run_command("acl", "token", "replace", "-delete", status=1).err)

    def test_successor(self):
        """The one successor has all that the old token had, and its secret is only on standard output."""
        self.begin()
        self.put("acl/role", {"Name": "shop", **WEB})
        fields = WEB | {
            "Name": "cart",
            "Description": "of the shop",
            "Local": True,
            "ExpirationTTL": "5h",
            "Policies": [{"Name": "txconsul-dns"}],
            "Roles": [{"Name": "shop"}],
            "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}],
            "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "db"}}],
        }
        old = self.put("acl/token", fields)
        self.replace()
        [first], _ = self.replace_tokens()
        [row], errors = self.replace_tokens("-delete")
        new = self.get(self.agent, f"/v1/acl/token/{row['NewAccessorID']}")
        differing = {field for field in old | new if old.get(field) != new.get(field)}
        self.assertEqual(differing - {"Hash"}, {"AccessorID", "SecretID", "CreateTime", "CreateIndex", "ModifyIndex"})
        self.assertEqual((first["NewSecretID"], self.exists(old)), (new["SecretID"], False))
        self.assertNotIn(new["SecretID"], errors)

    def test_changedMeanwhile(self):
        """A token that changes during the command stays, also in the next run, until its successor is updated."""
        self.begin()
        old = self.put("acl/token", WEB)
        change = {"ServiceIdentities": [{"ServiceName": "db"}]}

        def interfere(request, send):
            if request.method == "DELETE":
                self.put(f"acl/token/{old['AccessorID']}", change)

        self.replace()
        self.replace_tokens("-delete", status=2, connection=Intercepted(self.agent, interfere))
        [row], _ = self.replace_tokens("-delete", status=2)
        self.assertTrue(self.exists(old))
        self.put(f"acl/token/{row['NewAccessorID']}", change)
        self.replace_tokens("-delete")
        self.assertFalse(self.exists(old))

    def test_withoutSuccessor(self):
        """A token whose successor cannot be created is not deleted."""
        self.begin()
        old = self.put("acl/token", WEB | {"ExpirationTTL": "61s"})
        self.replace()
        self.cluster.advance(2)
        self.replace_tokens("-delete", status=2)
        self.assertTrue(self.exists(old))

    def test_otherDatacenter(self):
        """The status is 2 while another datacenter has an old token, or cannot be asked."""
        self.begin(1, 0, BOTH)
        far = self.leader("dc2")
        old = [self.put("acl/token", WEB), self.put("acl/token", WEB | {"Local": True}, far)]
        self.replace()
        self.cluster.advance(3)
        self.assertIn("-datacenter=dc2", self.replace_tokens("-delete", status=2)[1])
        self.replace_tokens("-delete", "-datacenter=dc2")
        self.assertEqual([self.exists(token, far) for token in old], [False, False])
        far.kill()
        self.assertIn("dc2 may still have old tokens", self.replace_tokens("-delete", status=2)[1])

    def test_copy(self):
        """The status is 2 while a secondary has the copy of a deleted token."""
        self.begin(1, 0, BOTH)
        far, old = self.leader("dc2"), self.put("acl/token", WEB)
        self.replace()
        self.cluster.advance(3)
        self.put("agent/token/replication", {"Token": NEWER}, far)
        self.assertIn("dc2 still has copies", self.replace_tokens("-delete", status=2)[1])
        self.assertTrue(self.exists(old, far))


@slow
class OlderAccessTests(LeakCommandTestCase):
    def add_method(self, name, kind):
        settings = {"JWTValidationPubKeys": [PUBLIC], "JWTSupportedAlgs": ["ES256"]}
        self.put("acl/auth-method", {"Name": name, "Type": "jwt", "Config": settings})
        self.put("acl/binding-rule", {"AuthMethod": name, "BindType": kind, "BindName": name})

    def log_in(self, method):
        body = {"AuthMethod": method, "BearerToken": jwt.encode({"nbf": 1, "exp": 4102444800}, KEY, "ES256")}
        return self.ask(self.agent, "POST", "/v1/acl/login", body, "")

    def set_recovery(self, caller=None):
        return self.ask(self.agent, "PUT", "/v1/agent/token/agent_recovery", {"Token": NEWER}, caller).status

    def recovers(self):
        return self.ask(self.agent, "GET", "/v1/agent/metrics", token=NEWER).status == 200

    def test_olderToken(self):
        """No agent accepts an older token that gains C{acl:write}. Its successor has that permission."""
        self.begin(1, 1, BOTH)
        policy = self.put("acl/policy", {"Name": "deploy"})
        old = self.put("acl/token", {"Policies": [{"Name": "deploy"}]})["SecretID"]
        self.cluster.advance(2)
        self.replace()
        self.put(f"acl/policy/{policy['ID']}", {"Name": "deploy", "Rules": 'acl = "write"'})
        self.cluster.advance(3)
        self.assertEqual([one.name for one in self.cluster.agents.values() if self.manages(one, old)], [])
        successor = self.run_command("acl", "token", "replace").out.decode().split()[-1]
        self.assertTrue(self.manages(self.agent, successor))

    def test_olderMethod(self):
        """An older auth method gives C{acl:write} only after it was written again. Other logins go on."""
        self.begin()
        self.put("acl/role", {"Name": "admins", **MANAGEMENT})
        self.add_method("admins", "role")
        self.add_method("web", "service")
        self.replace()
        self.assertEqual([self.log_in("admins").status, self.log_in("web").status], [403, 200])
        self.run_command("acl", "auth-method", "update", "-name", "admins")
        self.assertTrue(self.manages(self.agent, self.log_in("admins").json()["SecretID"]))

    def test_laterLogin(self):
        """The token of a later login by an older auth method does not gain C{acl:write} either."""
        self.begin()
        role = self.put("acl/role", {"Name": "jobs", **WEB})
        self.add_method("jobs", "role")
        self.replace()
        secret = self.log_in("jobs").json()["SecretID"]
        self.put(f"acl/role/{role['ID']}", {"Name": "jobs", **MANAGEMENT})
        self.assertFalse(self.manages(self.agent, secret))

    def test_recoveryNeedsACLWrite(self):
        """C{agent:write} is not enough to set a recovery token."""
        self.begin(1, 1)
        self.put("acl/policy", {"Name": "agents", "Rules": 'agent_prefix "" { policy = "write" }'})
        caller = self.put("acl/token", {"Policies": [{"Name": "agents"}]})["SecretID"]
        self.assertEqual((self.set_recovery(caller), self.recovers()), (403, False))

    def test_recoveryWithoutLeader(self):
        """A management token in the agent's cache sets no recovery token, since it may be deleted."""
        self.begin(1, 1)
        self.get(self.agent, "/v1/agent/metrics")
        self.leader().kill()
        self.assertNotEqual(self.set_recovery(), 200)
        self.assertFalse(self.recovers())

    def test_recoveryEnds(self):
        """An agent drops its recovery token when its secrets are replaced."""
        self.begin(1, 1)
        self.assertEqual((self.set_recovery(), self.recovers()), (200, True))
        self.replace()
        self.assertFalse(self.recovers())


@slow
class LateCopyTests(LeakCommandTestCase):
    """A global token that a secondary first copies after the replacement, since it was off."""

    def replace_without_secondary(self):
        """Create C{self.old} and begin a replacement while C{self.far} is off. Then let that follow."""
        self.begin(1, 0, BOTH)
        self.far = self.leader("dc2")
        self.far.kill()
        self.policy = self.put("acl/policy", {"Name": "deploy"})
        self.old = self.put("acl/token", {"Policies": [{"Name": "deploy"}]})["SecretID"]
        self.cluster.advance(1)
        number = self.request_replacement()["Number"]
        self.far.start()
        self.cluster.until(lambda: all(self.is_done(name, number) for name in BOTH), 90)

    def promote(self):
        """Make dc2 the primary, and go on there."""
        self.agent.kill()
        self.agent, self.datacenters = self.leader("dc2"), ("dc2",)
        self.agent.kill()
        self.agent.configuration["primary_datacenter"] = "dc2"
        self.agent.start()
        self.cluster.advance(15)
        self.run_command("operator", "datacenter", "forget", "dc1")

    def test_gainsACLWrite(self):
        """The secondary refuses it with C{acl:write}, and accepts the new management token."""
        self.replace_without_secondary()
        self.put(f"acl/policy/{self.policy['ID']}", {"Name": "deploy", "Rules": 'acl = "write"'})
        self.cluster.advance(3)
        self.assertEqual([self.manages(self.far, one) for one in (self.old, self.token)], [False, True])

    def test_otherClocks(self):
        """An earlier time does not count for a local token or the replication token, nor in the primary."""
        self.replace_without_secondary()
        near, far = (server.agent.server.store for server in (self.agent, self.far))
        copy = far.tables.acl.tokens.rows[self.old]
        replication = replace(copy, secret_id=self.state().cluster.replication_token)
        later = replace(copy, create_index=near.index + 1)
        cases = (far, copy), (far, replace(copy, local=True)), (far, replication), (near, later)
        self.assertEqual([is_late_copy(*case) for case in cases], [True, False, False, False])

    def test_promoted(self):
        """After a promotion, C{acl token replace} wants another replacement, and then deletes it."""
        self.replace_without_secondary()
        self.promote()
        self.assertIn("cannot tell", self.run_command("acl", "token", "replace", "-delete", status=1).err)
        self.replace(NEWER)
        self.cluster.advance(FORMER_DNS_SECONDS)  # the first replacement's former DNS token expires
        self.run_command("acl", "token", "replace", "-delete")
        self.assertNotIn(self.old, self.secrets())

    def test_doctor(self):
        """After a promotion, the doctor reports it."""
        self.replace_without_secondary()
        self.promote()
        report = invoke("doctor", agent=Connected(self.agent), environment={"CONSUL_HTTP_TOKEN": self.token})
        self.assertIn(b"tokens from before it still work", b" ".join(report.out.split()))

    def test_promotedWithoutOne(self):
        """A promoted datacenter without such a copy needs no other replacement."""
        self.begin(1, 0, BOTH)
        self.replace()
        self.promote()
        self.run_command("acl", "token", "replace", "-delete")

    def test_numberAhead(self):
        """The new management token is not taken for one, although a wrong clock has left a later number."""
        self.begin(1, 0, BOTH)
        self.step_clocks(1800)
        self.replace()
        self.step_clocks(-1800)
        self.replace(NEWER)
        self.wait(lambda: self.manages(self.leader("dc2")), 5)
