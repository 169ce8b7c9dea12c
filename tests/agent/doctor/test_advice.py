"""Runs the commands that findings print, and sees the findings go."""

from __future__ import annotations

import ast
import json
import re
import shlex
from base64 import b64decode
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.agent.doctor.faults import KEY, ROOT, UNKNOWN, FaultTestCase, expired
from tests.cli.invoking import invoke
from tests.net.tls.issued import SERVER, STRANGER
from txconsul.endpoints.operator import doctor

OTHER_KEY = "A" * 43 + "="
#: The findings whose commands are not run here, and why.
NOT_RUN = {
    "failed-node, of many agents": "its command only lists them",
    "server-down, without a member in gossip": "the leader removes such a server before remove-peer can",
    "failing-job": "its commands are in the text; tests/leader/test_replication_sources runs confirm-primary",
    "unadmitted-member": "it needs a secured cluster and a member with its key; tests/agent/secure tests the rotation",
    "two-voters": "its command only lists the servers; test_doctor_outages starts a third one",
}


def failed_server(test):
    test.start(4, 0, autopilot={"cleanup_dead_servers": False})
    test.followers[0].kill()
    test.cluster.advance(20)
    return test.leader, {}


def removed_server(test):
    test.start(5, 0)
    test.followers[0].kill()
    return test.leader, {}


def lost_zone(test):
    test.start(4, 0, autopilot={"redundancy_zone_tag": "zone"})
    for server, zone in zip([test.leader, *test.followers], "abcd", strict=True):
        server.configuration["node_meta"] = {"zone": zone}
        test.do(server, "PUT", "agent/reload")
    test.cluster.advance(10)
    test.followers[0].kill()
    return test.leader, {}


def failed_client(test):
    test.start(1)
    test.client.kill()
    return test.leader, {}


def failed_datacenter(test):
    test.start(1, 0, ("dc1", "dc2"))
    test.cluster["dc2-server1"].kill()
    return test.leader, {"NAME": "dc2-server1.dc2"}


def refused_certificate(test, pair=STRANGER):
    test.start(1, acl={})
    test.restart_with(test.client, pair)
    test.give(test.client, SERVER)  # as the advice says; it takes effect with the command
    return test.client, {}


def expired_certificate(test):
    return refused_certificate(test, expired())


def expired_root(test):
    test.start(1, 0, acl={})
    configuration = test.do(test.leader, "GET", "connect/ca/configuration")
    test.do(test.leader, "PUT", "connect/ca/configuration", configuration)
    test.leader.kill()
    del test.leader.configuration["tls"]
    test.leader.wall_offset += 3640 * 86400
    test.leader.start()
    configuration["Config"]["PrivateKeyBits"] = 384
    (test.folder / "ca.json").write_text(json.dumps(configuration))
    return test.leader, {"FILE": str(test.folder / "ca.json")}


def deleted_agent_token(test):
    test.start(1)
    test.do(test.client, "PUT", "agent/token/agent", {"Token": UNKNOWN})
    return test.leader, {"at": test.client}


def deleted_server_token(test):
    test.start(1, 0)
    test.do(test.leader, "PUT", "agent/token/agent", {"Token": UNKNOWN})
    return test.leader, {}


def missing_gossip_key(test):
    test.start(1, encrypt=KEY)
    test.leader.agent.pools.lan.keyring.install(b64decode(OTHER_KEY))
    return test.leader, {"KEY": OTHER_KEY}


def deleted_service_token(test):
    test.start(1)
    token = test.do(test.leader, "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]})
    service = {"name": "web", "check": {"ttl": "1h", "status": "passing"}}
    test.do(test.client, "PUT", "agent/service/register", service, token["SecretID"])
    test.do(test.leader, "DELETE", f"acl/token/{token['AccessorID']}")
    test.do(test.client, "PUT", "agent/check/warn/service:web")
    (test.folder / "web.json").write_text(json.dumps({"service": service}))
    return test.client, {"SERVICE": "web", "FILE": str(test.folder / "web.json")}


def deleted_replication_token(test):
    test.start(1, 0, ("dc1", "dc2"))
    secondary = test.cluster["dc2-server1"]
    test.do(secondary, "PUT", "agent/token/replication", {"Token": UNKNOWN})
    test.do(test.leader, "PUT", "acl/policy", {"Name": "new"})
    return test.leader, {"SECRET_ID": ROOT, "at": secondary}


def limit_of_zero(test):
    test.start(1)
    entry = {"Kind": "rate-limit", "Name": "global", "Config": {"Priority": True, "ReadRate": 0, "WriteRate": 0}}
    test.leader.ask("PUT", "/v1/config", entry, {"X-Consul-Token": ROOT})
    return test.client, {}


def enabled_gate(test):
    test.start(1)
    test.do(test.leader, "PUT", "operator/feature/localized-dns", {"Enabled": True})
    return test.client, {}


#: Each makes a fault. It returns the agent to ask, and what an operator fills in; "at" is where the commands run.
FAULTS = {
    enabled_gate: "unimplemented-feature",
    limit_of_zero: "rate-limited",
    failed_server: "server-down",
    removed_server: "removed-server",
    lost_zone: "lost-zone",
    failed_client: "failed-node",
    failed_datacenter: "failed-datacenter",
    refused_certificate: "tls-refused",
    expired_certificate: "expiring-certificate",
    expired_root: "expiring-certificate",
    deleted_agent_token: "refused-agent-token",
    deleted_server_token: "missing-permission",
    missing_gossip_key: "missing-gossip-key",
    deleted_service_token: "missing-permission",
    deleted_replication_token: "not-replicating",
}


class AdviceTests(FaultTestCase):
    """One test for each of L{FAULTS}."""

    def repair(self, fault):
        agent, values = fault(self)
        finding = self.until_found(agent, FAULTS[fault], 120)
        self.assertTrue(finding["Commands"])
        for command in finding["Commands"]:
            words = [values.get(word, word) for word in shlex.split(command)[1:]]
            outcome = invoke(*words, agent=Connected(values.get("at", agent)), environment={"CONSUL_HTTP_TOKEN": ROOT})
            self.assertEqual(outcome.status, 0, (command, outcome))
            if secret := re.search(r"SecretID: +(\S+)", outcome.out.decode()):
                values["SECRET_ID"] = secret[1]
        self.until_found(agent, None)


for _fault in FAULTS:
    setattr(AdviceTests, f"test_{_fault.__name__}", lambda self, fault=_fault: self.repair(fault))


class TableTests(SynchronousTestCase):
    def test_complete(self):
        """Each kind of finding with commands is in L{FAULTS} or L{NOT_RUN}."""
        problems = set()
        for path in Path(doctor.__file__).parent.glob("*.py"):
            for node in ast.walk(ast.parse(path.read_text())):
                fields = {one.arg: one.value for one in node.keywords} if isinstance(node, ast.Call) else {}
                if "commands" in fields and isinstance(fields.get("problem"), ast.Constant):
                    problems.add(fields["problem"].value)
        self.assertIn("failed-node", problems)
        self.assertEqual(problems - {*FAULTS.values(), *NOT_RUN}, set())
