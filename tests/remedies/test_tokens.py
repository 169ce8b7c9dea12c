"""Follows the remedies that create, replace or delete a token."""

import re

from tests import slow
from tests.features.doctor.faults import ROOT, UNKNOWN, FaultTestCase, SecuredFaultTestCase
from tests.features.doctor.traffic import DNS_PORT
from tests.remedies import follows
from tests.remedies.following import Following, configure
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchSetRequest
from txconsul.records.command import Command
from txconsul.remedies import tokens

DENIAL = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}


class CommonTokens(Following):
    """The tests for both kinds of clusters."""

    def keep(self, agent, text, secret):
        """
        Put a token into the agent's configuration, if the text says so, and restart the agent.

        A secured agent is not restarted, since the file in which it stores the token does not exist in memory.
        """
        if key := re.search(r"put the token into (\S+)", text):
            configure(agent, {key[1]: secret})
        if not agent.is_secured:
            self.restart(agent)
        self.cluster.advance(30)

    @follows(tokens.give_agent_token)
    def test_agentToken(self):
        """An agent with the advised token writes its node, also after a restart."""
        self.start(1)
        self.acknowledge()
        configure(self.client, {"acl.tokens.agent": UNKNOWN, "node_meta.rack": "one"})
        self.restart(self.client)
        finding = self.finding(self.client, "missing-permission")
        self.keep(self.client, finding["Action"], self.run_commands(finding, self.client))
        self.assertEqual(self.do(self.leader, "GET", "catalog/node/client1")["Node"]["Meta"]["rack"], "one")
        self.until_found(self.client, None)
        self.assertUnharmed()

    @follows(tokens.give_default_token)
    def test_dnsToken(self):
        """The advised token for DNS ends the finding, also after a restart."""
        self.start(1, **DNS_PORT)
        self.acknowledge()
        configure(self.client, {"acl.tokens.dns": UNKNOWN})
        self.restart(self.client)
        finding = self.finding(self.client, "failing-requests")
        token = self.do(self.leader, "PUT", "acl/token", {"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]})
        self.keep(self.client, finding["Action"], self.run_commands(finding, self.client, SECRET_ID=token["SecretID"]))
        self.assertEqual(self.findings(self.client), [])
        self.assertUnharmed()

    @follows(tokens.give_registration_token)
    def test_checkOfNode(self):
        """A check without a service reaches the catalog with the advised token, whichever agent gave the advice."""
        self.start(1)
        self.acknowledge()
        check = {"name": "disk", "ttl": "1h"}
        old = self.do(
            self.leader, "PUT", "acl/token", {"NodeIdentities": [{"NodeName": "client1", "Datacenter": "dc1"}]}
        )
        self.do(self.client, "PUT", "agent/check/register", check, old["SecretID"])
        self.do(self.leader, "DELETE", f"acl/token/{old['AccessorID']}")
        self.do(self.client, "PUT", "agent/check/pass/disk")
        (advice,) = {self.finding(agent, "missing-permission")["Action"] for agent in (self.leader, self.client)}
        flag, path = re.search(r"no service needs a token with (\S+ \S+) .* PUT /v1/(\S+)\.", advice).groups()
        secret = re.search(r"SecretID: +(\S+)", self.command(self.client, "acl", "token", "create", *flag.split()))[1]
        self.do(self.client, "PUT", path, check, secret)
        self.do(self.client, "PUT", "agent/check/warn/disk")
        self.until_found(self.leader, None, 120)
        self.assertEqual([one["CheckID"] for one in self.do(self.leader, "GET", "health/state/warning")], ["disk"])
        self.assertUnharmed()

    def break_replication(self):
        self.start(1, 1, ("dc1", "dc2"))
        self.acknowledge()
        secondary = self.cluster["dc2-server1"]
        self.do(secondary, "PUT", "agent/token/replication", {"Token": UNKNOWN})
        self.do(self.leader, "PUT", "config", DENIAL)
        return secondary, self.finding(self.leader, "not-replicating")

    def assertReplicates(self, secondary):
        """Assert that a secondary has the intention, and that it follows a new key of the mesh and signs with it."""
        self.do(secondary, "GET", "config/service-intentions/db")
        configuration = self.do(self.leader, "GET", "connect/ca/configuration")
        configuration["Config"]["PrivateKeyBits"] = 384
        self.do(self.leader, "PUT", "connect/ca/configuration", configuration)
        self.cluster.advance(30)
        roots = [self.do(agent, "GET", "connect/ca/roots")["ActiveRootID"] for agent in (self.leader, secondary)]
        self.assertEqual(*roots)
        self.do(secondary, "GET", "agent/connect/ca/leaf/web")
        self.until_found(self.leader, None)
        self.assertUnharmed()

    def test_secondaryCutOff(self):
        """No new token is advised for a secondary datacenter that is only cut off."""
        self.start(1, 0, ("dc1", "dc2"))
        self.cluster.part(["server1"], ["dc2-server1"])
        self.cluster.advance(90)
        actions = [finding["Action"] for finding in self.findings(self.leader)]
        self.assertTrue(actions)
        self.assertNotIn("set-agent-token", str(actions))


@slow
class TokenTests(CommonTokens, FaultTestCase):
    @follows(tokens.give_replication_token)
    def test_replicationToken(self):
        """A replication token with only the advised rules copies intentions and roots, also after a restart."""
        secondary, finding = self.break_replication()
        rules = re.search(r"has the rules (.*\})\.", finding["Action"])[1]
        self.do(self.leader, "PUT", "acl/policy", {"Name": "advised", "Rules": rules})
        secret = self.do(self.leader, "PUT", "acl/token", {"Policies": [{"Name": "advised"}]})["SecretID"]
        configure(secondary, {"acl.tokens.replication": UNKNOWN})
        self.keep(secondary, finding["Action"], self.run_commands(finding, secondary, SECRET_ID=secret))
        self.assertReplicates(secondary)

    @follows(tokens.delete_initial_management_token)
    def test_initialManagementToken(self):
        """A deleted initial management token stays deleted through new elections after the warning's steps."""
        self.start(3)
        self.acknowledge()
        initial = self.do(self.leader, "GET", "acl/token/self")["AccessorID"]
        other = self.do(self.leader, "PUT", "acl/token", {"Policies": [{"Name": "global-management"}]})
        self.token = other["SecretID"]
        warning = self.command(self.client, "acl", "token", "delete", "-accessor-id", initial)
        self.assertIn(tokens.delete_initial_management_token(), warning)
        for server in self.cluster.servers:
            configure(server, {"acl.tokens": {"agent": self.token}})
            self.restart(server, 15)
        for token in self.do(self.client, "GET", "acl/tokens"):
            if token["SecretID"] == ROOT:
                self.command(self.client, "acl", "token", "delete", "-accessor-id", token["AccessorID"])
        self.restart(self.cluster.leader(), 40)
        self.assertEqual(self.client.ask("GET", "/v1/acl/token/self", headers={"X-Consul-Token": ROOT}).status, 403)
        self.assertUnharmed()

    @follows(tokens.delete_guessable_token)
    def test_guessableToken(self):
        """After the advised command, the text of a reference is no token any more."""
        self.start(1)
        self.acknowledge()
        token = ACLToken(accessor_id=UNKNOWN, secret_id="${env:ROOT}")
        term = self.leader.agent.server.context.term
        self.cluster.result(term.propose(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,))))
        finding = self.finding(self.client, "reference-as-secret")
        accessor = re.search(r"Accessor ID ([\w-]+)", finding["Cause"])[1]
        self.command(self.client, *re.search(r"txconsul (acl .*) ID,", finding["Action"])[1].split(), accessor)
        self.until_found(self.client, None)
        response = self.leader.ask("GET", "/v1/acl/token/self", headers={"X-Consul-Token": token.secret_id})
        self.assertEqual(response.status, 403)
        self.assertUnharmed()


@slow
class SecuredTokenTests(CommonTokens, SecuredFaultTestCase):
    @follows(tokens.give_replication_token)
    def test_replicationToken(self):
        """After the advice, a secondary uses the primary's replication token again, and follows its replacement."""
        secondary, finding = self.break_replication()
        self.run_commands(finding, secondary)
        self.cluster.advance(30)
        issued = self.do(self.leader, "GET", "acl/token/self", token=secondary.agent.tokens.replication)
        self.do(self.leader, "DELETE", f"acl/token/{issued['AccessorID']}")
        self.cluster.advance(90)
        self.assertReplicates(secondary)

    @follows(tokens.replace_management_default)
    def test_managementByDefault(self):
        """After the advice, requests without a token no longer get a management token, also after a restart."""
        self.start(1)
        self.acknowledge()
        old, new = [self.do(self.leader, "PUT", "acl/token", {}) for _ in range(2)]
        configure(self.client, {"acl.tokens.default": old["SecretID"]})
        self.restart(self.client)
        self.do(self.leader, "PUT", f"acl/token/{old['AccessorID']}", {"Policies": [{"Name": "global-management"}]})
        self.restart(self.client)
        advice = self.finding(self.client, "management-by-default")["Action"]
        command = re.search(r"txconsul (acl .*) KIND SECRET_ID", advice)[1]
        self.command(self.client, *command.split(), "default", new["SecretID"])
        configure(self.client, {"acl.tokens.default": new["SecretID"]})
        self.restart(self.client)
        self.until_found(self.client, None)
        self.assertUnharmed()
