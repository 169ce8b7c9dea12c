"""What commands do in clusters in memory: other datacenters, warnings, and advice that can be followed."""

import json
import re
import shlex
from contextlib import chdir
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli import kv_requests
from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.cli.commands.kv import import_export
from txconsul.client.mesh.rules import IntentionRules
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.testing import MemoryCluster

ROOT = "5b0c9f6e-3d1a-4c57-9a42-7e8d6f1b2c30"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "replication": ROOT}}


class Terminal:
    """Runs commands against an agent in memory."""

    def __init__(self, agent):
        self._agent = agent

    def connect(self, settings):
        def exchange(request):
            response = self._agent.ask(request.method, request.target, request.body or b"", request.headers)
            return APIResponse(response.status, response.headers, BytesIO(response.body))

        return APIClient(settings, exchange)

    def run(self, line):
        return invoke(*shlex.split(line), agent=self, environment={"CONSUL_HTTP_TOKEN": ROOT})

    def output(self, line):
        """Return the output of a command that must succeed without a warning."""
        outcome = self.run(line)
        assert (outcome.status, outcome.err) == (0, ""), outcome
        return outcome.out.decode(errors="replace")


@slow
class OtherDatacenterTests(SynchronousTestCase):
    """Commands with C{-datacenter=dc2} at a client agent of dc1."""

    def start(self, servers=1):
        settings = {"primary_datacenter": "dc1", "acl": {**ACL, "enable_token_replication": True}}
        self.cluster = self.enterContext(MemoryCluster(servers, 1, datacenters=("dc1", "dc2"), configuration=settings))
        self.cluster.advance(20)
        self.terminal = Terminal(self.cluster["client1"])

    def token(self, line):
        return json.loads(self.terminal.output(f"acl token {line} -format=json"))

    def descriptions(self, token):
        """Return a token's description in each datacenter in which it is valid."""
        self.cluster.advance(1)
        headers = {"X-Consul-Token": token["SecretID"]}
        responses = {
            dc: self.cluster.leader(dc).ask("GET", "/v1/acl/token/self", b"", headers) for dc in ("dc1", "dc2")
        }
        return {dc: response.json()["Description"] for dc, response in responses.items() if response.status == 200}

    def test_localToken(self):
        """A local token is created, changed, cloned and deleted in the named datacenter, by the start of its ID."""
        self.start()
        token = self.token("create -datacenter=dc2 -local -description=a -service-identity=web")
        self.assertEqual(self.descriptions(token), {"dc2": "a"})
        flags = f"-datacenter=dc2 -accessor-id={token['AccessorID'][:8]}"
        self.token(f"update {flags} -description=b")
        self.assertEqual(self.descriptions(token), {"dc2": "b"})
        self.assertEqual(self.descriptions(self.token(f"clone {flags} -description=c")), {"dc2": "c"})
        self.terminal.output(f"acl token delete {flags}")
        self.assertEqual(self.descriptions(token), {})

    def test_misplacedToken(self):
        """
        C{acl token delete -datacenter=dc2} also deletes a local token that is in the agent's own datacenter, given its
        whole ID or the first eight characters.
        """
        self.start()
        for length in (36, 8):
            token = self.token("create -local -service-identity=web")
            self.terminal.output(f"acl token delete -datacenter=dc2 -accessor-id={token['AccessorID'][:length]}")
            self.assertEqual(self.descriptions(token), {})

    def test_shortPrefix(self):
        """
        C{acl token delete -datacenter=dc2} with only seven characters of an ID fails, and keeps the matching local
        token of the agent's own datacenter.
        """
        self.start()
        token = self.token("create -local -description=a -service-identity=web")
        outcome = self.terminal.run(f"acl token delete -datacenter=dc2 -accessor-id={token['AccessorID'][:7]}")
        self.assertEqual((outcome.status, self.descriptions(token)), (1, {"dc1": "a"}))

    def test_globalToken(self):
        """A global token is found and deleted while the named datacenter is down."""
        self.start()
        token = self.token("create -datacenter=dc2 -description=a -service-identity=web")
        self.assertEqual(self.descriptions(token), {"dc1": "a", "dc2": "a"})
        self.cluster["dc2-server1"].kill()
        self.terminal.output(f"acl token delete -datacenter=dc2 -accessor-id={token['AccessorID'][:6]}")
        self.assertNotIn(token["AccessorID"], self.terminal.output("acl token list"))

    def test_transferLeader(self):
        """Only the named datacenter gets another leader."""
        self.start(servers=2)
        first, second = self.cluster.leader("dc1"), self.cluster.leader("dc2")
        self.terminal.output("operator raft transfer-leader -datacenter=dc2")
        self.cluster.advance(5)
        self.assertIs(self.cluster.leader("dc1"), first)
        self.assertNotIn(self.cluster.leader("dc2"), (second, None))

    def test_usage(self):
        """C{operator usage instances -datacenter=dc2} reports on dc2, and not on the agent's own datacenter."""
        self.start()
        text = self.terminal.output("operator usage instances -datacenter=dc2")
        self.assertEqual(("dc1" in text, "dc2" in text), (False, True))


@slow
class OneServerTests(SynchronousTestCase):
    def setUp(self):
        self.cluster = self.enterContext(MemoryCluster(configuration={"acl": ACL}))
        self.terminal = Terminal(self.cluster["server1"])

    def test_initialManagementToken(self):
        """The deletion of the initial management token names the setting that brings it back."""
        id = json.loads(self.terminal.output("acl token read -self -format=json"))["AccessorID"]
        other = json.loads(self.terminal.output("acl token create -policy-name=global-management -format=json"))
        outcome = self.terminal.run(f"acl token delete -accessor-id={id} -token={other['SecretID']}")
        self.assertEqual(outcome.status, 0)
        self.assertRegex(outcome.err, "^Warning: .*acl.tokens.initial_management")

    def times(self):
        """Return the time of expiry of each key in an export."""
        return {entry["key"]: entry.get("expires_at") for entry in json.loads(self.terminal.output("kv export"))}

    def test_exportOfExpiringKey(self):
        """An export has the time of a key that expires, also on a later page and among names that are not UTF-8."""
        self.patch(kv_requests, "_PAGE_KEYS", 1)
        for line in ("a/\udcfe 1", "-ttl=1h a/\udcff 2", "b 3"):
            self.terminal.output(f"kv put {line}")
        entries = json.loads(self.terminal.output("kv export"))
        self.assertEqual(["expires_at" in entry for entry in entries], [False, True, False])

    def test_namesComeBack(self):
        """Keys that are not UTF-8 keep their names and values through an export and an import."""
        self.patch(kv_requests, "_PAGE_KEYS", 2)
        values = dict(zip(["a\ufffd", "a\udcfe", "a\udcff", "b", "c\udce2\udc82"], "12345", strict=True))
        for key, value in values.items():
            self.terminal.output(f"kv put {key} {value}")
        exported = self.terminal.output("kv export")
        self.assertEqual(self.terminal.run(f"kv import -prefix=copy {shlex.quote(exported)}").status, 0)
        self.assertEqual({key: self.terminal.output(f"kv get copy/{key}").strip() for key in values}, values)

    def test_nameChangedDuringExport(self):
        """A key that is not UTF-8 is exported also if it is written after the export has read the times."""
        list_entries = kv_requests.list_entries

        def list_after_write(client, prefix):
            self.terminal.output("kv put -ttl=1h a\udcff 2")
            return list_entries(client, prefix)

        self.terminal.output("kv put a\udcff 1")
        self.patch(kv_requests, "list_entries", list_after_write)
        (entry,) = json.loads(self.terminal.output("kv export"))
        self.assertEqual((entry["key_base64"], entry["value"], "expires_at" in entry), ("Yf8=", "Mg==", True))

    def test_importOfExpiringKey(self):
        """An imported key expires at the time of the exported one."""
        for line in ("a 1", "-ttl=1m -flags=7 b 2", "c 3"):
            self.terminal.output(f"kv put {line}")
        exported, expires_at = self.terminal.output("kv export"), self.times()["b"]
        self.terminal.output("kv delete -recurse")
        self.cluster.advance(30)
        self.patch(import_export, "time", SimpleNamespace(time_ns=lambda: (expires_at - 30_000) * 1_000_000))
        self.terminal.output(f"kv import {shlex.quote(exported)}")
        self.assertEqual([entry["flags"] for entry in json.loads(self.terminal.output("kv export"))], [0, 7, 0])
        self.assertLess(abs(self.times()["b"] - expires_at), 1000)
        self.cluster.advance(32)
        self.assertEqual(self.times(), {"a": None, "c": None})

    def test_writesDuringExport(self):
        """Keys that are written after an export has read the times do not become permanent."""
        list_entries = kv_requests.list_entries

        def list_between_writes(client, prefix):
            for line in ("-ttl=1h changed 2", "-ttl=1h new 1", "permanent 1", "-ttl=1s short 1"):
                self.terminal.output(f"kv put {line}")
            entries = list_entries(client, prefix)
            self.cluster.advance(3)
            return entries

        self.terminal.output("kv put changed 1")
        self.patch(kv_requests, "list_entries", list_between_writes)
        expiring = {key: bool(time) for key, time in self.times().items()}
        self.assertEqual(expiring, {"changed": True, "new": True, "permanent": False})

    def test_importWithSlash(self):
        """Keys with a leading slash are imported unchanged with the flag that the refusal names."""
        text = shlex.quote('[{"key": "a"}, {"key": "/b"}]')
        (flag,) = re.findall(r" (-[\w-]+)\.$", self.terminal.run(f"kv import {text}").err)
        self.assertEqual(self.times(), {})
        self.terminal.output(f"kv import {flag} {text}")
        self.assertEqual(list(self.times()), ["/b", "a"])

    def write_entry(self):
        entry = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}
        self.cluster["server1"].ask("PUT", "/v1/config", entry, {"X-Consul-Token": ROOT})

    def test_intentionOfConfigEntry(self):
        """If a config entry has written a destination, the error of C{intention create} has steps that work."""
        self.write_entry()
        Path(directory := self.mktemp()).mkdir()
        self.enterContext(chdir(directory))
        for line in ("shop db", "-replace -meta=a=b web db"):
            *_, read, write = self.terminal.run(f"intention create {line}").err.splitlines()
            read, _, file = read.strip().removeprefix("txconsul ").partition(" > ")
            Path(file).write_text(self.terminal.output(read).replace('"deny"', '"allow"'))
            self.terminal.output(write.strip().removeprefix("txconsul "))
        self.assertEqual(self.terminal.output("intention check web db"), "Allowed\n")

    def test_adviceOfDenial(self):
        """
        The explanation of a denied connection advises C{intention create} if that command made the destination's
        intentions, and C{config write} once they were written as a config entry.
        """

        def advice():
            target = "/v1/connect/intentions/match?by=destination&name=db"
            intentions = self.cluster["server1"].ask("GET", target, b"", {"X-Consul-Token": ROOT}).json()["db"]
            return IntentionRules("db", intentions, False).explain(
                ServiceID(host="a.consul", datacenter="dc1", service="shop")
            )

        self.terminal.output("intention create -deny web db")
        self.assertIn("run: txconsul intention create shop db", advice())
        self.write_entry()
        self.assertIn("txconsul config write", advice())


class TokenPrefixTests(SynchronousTestCase):
    """C{acl token delete} with the start of an ID."""

    def methods(self, ids, *flags):
        """Return the methods of the requests, if only the agent's datacenter has tokens."""
        listed = json.dumps([{"AccessorID": id} for id in ids])
        bodies = {"": listed, "?dc=": listed, "?dc=dc2": "[]"}
        agent = FakeAgent({f"GET /v1/acl/tokens{query}": answer(body) for query, body in bodies.items()})
        invoke("acl", "token", "delete", "-accessor-id=ab", *flags, agent=agent)
        return [request.method for request in agent.requests]

    def test_notUnique(self):
        """
        If the named datacenter has no token with the ID prefix, a deletion is sent only if exactly one token of the
        agent's own datacenter has it.
        """
        for ids in ([], ["ab1"], ["ab1", "ab2"]):
            self.assertEqual("DELETE" in self.methods(ids, "-datacenter=dc2"), len(ids) == 1, ids)

    def test_withoutDatacenter(self):
        """Without C{-datacenter}, C{acl token delete} lists the tokens only once when no ID has the prefix."""
        self.assertEqual(self.methods([]), ["GET"])


class UnknownExpiryTests(SynchronousTestCase):
    """C{kv export} at an agent that does not list expiry times."""

    def export(self, status, text=""):
        answers = {
            "GET /v1/kv/?recurse=": answer("[]"),
            "GET /v1/txconsul/kv?limit=1000&prefix=": answer(text, status=status),
        }
        return invoke("kv", "export", agent=FakeAgent(answers))

    def test_consul(self):
        """C{kv export} prints no warning if the agent lacks the route that lists expiry times, as Consul does."""
        self.assertEqual(self.export(404).err, "")

    def test_consulServers(self):
        """Servers of Consul behind an agent of txconsul cause no warning."""
        self.assertEqual(self.export(500, "The servers run Consul, which has no pages of keys").err, "")

    def test_error(self):
        """
        If the request for expiry times fails with a 500, C{kv export} succeeds and warns that the expiry is not known.
        """
        outcome = self.export(500)
        self.assertEqual((outcome.status, "not known whether" in outcome.err), (0, True))


@slow
class LostServerTests(SynchronousTestCase):
    def test_restart(self):
        """
        Three new servers that replace the lost servers of a cluster with ACLs elect no leader, and C{force-leave} of an
        old server fails. After a restart of the first new server, they elect a leader.
        """
        cluster = self.enterContext(MemoryCluster(2, 1, configuration={"acl": ACL}))
        cluster.advance(20)
        cluster["server1"].kill()
        cluster.advance(60)
        first, second, third = cluster.add(), cluster.add(), cluster.add()
        for server in (first, second, third):
            server.configuration |= {"bootstrap_expect": 3, "retry_join": ["client1"]}
        first.start()
        cluster.advance(5)
        cluster["server2"].kill()
        second.start()
        third.start()
        cluster.advance(60)
        self.assertEqual((cluster.leader(), Terminal(first).run("force-leave server2").status), (None, 1))
        cluster.result(first.stop())
        first.start()
        cluster.until(cluster.leader)
