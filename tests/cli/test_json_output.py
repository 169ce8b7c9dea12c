"""Each command that reads prints one JSON document with C{-format=json}."""

import json
from io import BytesIO

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.cli.command_call import FORMAT_FLAG
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import command_function
from txconsul.testing import MemoryCluster

#: A command whose name ends with one of these words changes something, so it needs no JSON.
CHANGING = {
    *("confirm-primary", "copy", "create", "cut", "delete", "deregister", "establish", "event", "export-for-consul"),
    *("expose", "force-leave", "forget", "heal", "import", "join", "kill", "leave", "login", "logout", "put"),
    *("recover", "redirect-traffic", "register", "reload", "remove-agent", "remove-peer", "restore", "start"),
    *("rotate-authority", "rotate-gossip-key", "set-agent-token", "set-config", "transfer-leader", "undo", "write"),
    *("distrust", "replace-key", "replace-secrets"),
}
#: The other commands without the flag, by reason.
EXCEPTIONS = {
    "always prints JSON": ["config read", "connect ca get-config", "kv export", "snapshot decode", "watch"],
    "prints a log; monitor has -log-json": ["monitor", "demo logs"],
    "prints code for a shell": ["env", "demo env"],
    "writes its result to a file": ["debug", "export", "snapshot save"],
    "has its exit status as its result": ["validate"],
    "prints one random word": ["keygen"],
    "is a guide for people, and reads no API": ["demo status", "demo tour"],
    "changes a config entry": ["services export"],
    "runs a server or a program": [
        *("agent", "connect envoy", "connect envoy pipe-bootstrap", "connect proxy", "connect uvicorn"),
        *("demo", "exec", "lock"),
    ],
}
#: Command lines, and the route whose response each prints.
LIKE_THE_API = {
    "catalog datacenters": "catalog/datacenters",
    "catalog nodes": "catalog/nodes",
    "catalog nodes|-service=web": "catalog/service/web",
    "catalog services|-tags": "catalog/services",
    "config list|-kind=service-intentions": "config/service-intentions",
    "intention check|web db": "connect/intentions/check?source=web&destination=db",
    "intention check|web other": "connect/intentions/check?source=web&destination=other",
    "intention get|web db": "connect/intentions/exact?source=web&destination=db",
    "intention list": "connect/intentions",
    "keyring|-list": "operator/keyring",
    "kv get|-keys": "kv/?keys&separator=/",
    "kv get|-keys -recurse": "kv/?keys",
    "kv get|-recurse a": "kv/a?recurse",
    "members": "agent/members",
    "operator autopilot get-config": "operator/autopilot/configuration",
    "operator raft list-peers": "operator/raft/configuration",
}
#: Command lines that find nothing.
EMPTY = [
    "catalog nodes|-service=none",
    "catalog services|-node=none",
    "config list|-kind=service-router",
    "history|service-router",
    "intention match|none",
    "kv get|-keys none",
    "kv get|-recurse none",
    "maint",
    "members|-status=left",
    "peering list",
    "services exported-services",
    "services imported-services",
]
OTHERS = ["doctor", "info", "operator usage instances", "rtt|server1", "kv get|a/b"]


def run(line, agent, format="json"):
    """Run a line that has a bar between the command's name and its arguments."""
    name, _, rest = line.partition("|")
    return invoke(*name.split(), f"-format={format}", *rest.split(), agent=agent)


class TableTests(SynchronousTestCase):
    def test_eachReadingCommand(self):
        """Each command has the shared C{-format} flag, unless it changes something or is listed in C{EXCEPTIONS}."""
        lacking = [
            " ".join(name)
            for name, row in COMMANDS.items()
            if row.target and name[-1] not in CHANGING and FORMAT_FLAG not in command_function(row).flags
        ]
        self.assertEqual(sorted(lacking), sorted(name for names in EXCEPTIONS.values() for name in names))


@slow
class ServerTests(SynchronousTestCase):
    """The commands ask a server in memory."""

    def setUp(self):
        self.cluster = self.enterContext(MemoryCluster(configuration={"encrypt": "A" * 43 + "="}))
        self.ask("PUT", "agent/service/register", {"Name": "web", "Tags": ["t"]})
        self.ask("PUT", "kv/a/b", b"\xff\x00")
        self.ask("PUT", "kv/a/%C3%A9")
        self.ask("POST", "connect/intentions", {"SourceName": "web", "DestinationName": "db", "Action": "deny"})
        coordinate = {"Vec": [0.0] * 8, "Error": 1.0, "Adjustment": 0.0, "Height": 0.001}
        self.ask("PUT", "coordinate/update", {"Node": "server1", "Coord": coordinate})
        self.cluster.advance(15)

    def ask(self, method, path, body=b""):
        return self.cluster["server1"].ask(method, f"/v1/{path}", body)

    def connect(self, settings):
        def respond(request):
            found = self.ask(request.method, request.target.removeprefix("/v1/"), request.body or b"")
            return APIResponse(found.status, found.headers, BytesIO(found.body))

        return APIClient(settings, respond)

    def document(self, line):
        return json.loads(run(line, self).out)

    def test_likeTheAPI(self):
        """With C{-format=json}, each listed command prints the same JSON as the matching route of the HTTP API."""
        for line, path in LIKE_THE_API.items():
            self.assertEqual(self.document(line), self.ask("GET", path).json(), line)

    def test_empty(self):
        """An empty result is an empty array."""
        for line in EMPTY:
            self.assertEqual(self.document(line), [], line)

    def test_statuses(self):
        """A command has the same exit status with C{-format=json} as with C{-format=pretty}."""
        for line in [*LIKE_THE_API, *EMPTY, *OTHERS, "kv get|none", "intention get|a b"]:
            self.assertEqual(run(line, self).status, run(line, self, "pretty").status, line)

    def test_unknownFormat(self):
        """C{-format=yaml} prints nothing on standard output and exits with 1, or with 2 for C{intention check}."""
        for line in [*LIKE_THE_API, *EMPTY, *OTHERS]:
            outcome = run(line, self, "yaml")
            self.assertEqual((outcome.status, outcome.out), (2 if "intention check" in line else 1, b""), line)

    def test_oneKey(self):
        """One key is an object, with its value in base64."""
        self.assertEqual([self.document("kv get|a/b")], self.ask("GET", "kv/a/b").json())

    def test_keysWithoutValues(self):
        """With C{-keys}, the details of keys have no values."""
        entries = self.document("kv get|-keys -recurse -detailed a/b")
        self.assertEqual([(entry["Key"], "Value" in entry) for entry in entries], [("a/b", False)])

    def test_serviceNames(self):
        """Without C{-tags}, services are only names."""
        self.assertEqual(self.document("catalog services"), ["consul", "web"])

    def test_match(self):
        """The matching intentions are an array."""
        self.assertEqual([one["SourceName"] for one in self.document("intention match|db")], ["web"])

    def test_info(self):
        """C{info} prints the agent's C{Stats}."""
        self.assertEqual(self.document("info")["raft"]["state"], "Leader")

    def test_rtt(self):
        """
        C{rtt -format=json} prints the estimate in nanoseconds, with the agent's own node as the default destination.
        """
        expected = {"Source": "server1", "Destination": "server1", "RTT": 2_000_000, "WAN": False}
        self.assertEqual(self.document("rtt|server1"), expected)

    def test_primaryKeys(self):
        """C{-list-primary} leaves out the other keys."""
        pool = self.document("keyring|-list-primary")[0]
        self.assertEqual([name for name in pool if name.endswith("Keys")], ["PrimaryKeys"])

    def test_usage(self):
        """
        In the JSON of C{operator usage instances}, C{-connect} keeps only the mesh counts, and C{-billable} all others.
        """
        whole, mesh, billable = (
            set(self.document(f"operator usage instances|{flag}")["Usage"]["dc1"])
            for flag in ("", "-connect", "-billable")
        )
        self.assertEqual((mesh, billable), ({"ConnectServiceInstances"}, whole - mesh))

    def test_maintenance(self):
        """C{maint} lists the checks that mark a maintenance."""
        self.ask("PUT", "agent/check/register", {"Name": "other", "TTL": "1m"})
        self.ask("PUT", "agent/service/maintenance/web?enable=true&reason=disk")
        self.assertEqual([(one["ServiceID"], one["Notes"]) for one in self.document("maint")], [("web", "disk")])

    def test_impliedFlags(self):
        """A flag that adds nothing to the document gets a warning."""
        for line in ("members|-detailed", "catalog nodes|-detailed", "doctor|-detailed", "kv get|-base64 a/b"):
            self.assertIn("is ignored with -format=json", run(line, self).err, line)


class PreparedResponseTests(SynchronousTestCase):
    def outcome(self, line, request, body, status=200):
        outcome = run(line, FakeAgent({request: answer(json.dumps(body), status)}))
        return outcome.status, json.loads(outcome.out)

    def test_noIntentions(self):
        """Without intentions, there is an empty array and the status 2."""
        self.assertEqual(self.outcome("intention list", "GET /v1/connect/intentions", []), (2, []))

    def test_findings(self):
        """The doctor prints the diagnosis also with the status 2."""
        diagnosis = {"Findings": [{"Cause": "a"}]}
        self.assertEqual(self.outcome("doctor", "GET /v1/txconsul/diagnosis", diagnosis), (2, diagnosis))

    def test_refusedToken(self):
        """A refusal of the doctor's token is a finding."""
        status, diagnosis = self.outcome("doctor", "GET /v1/txconsul/diagnosis", "Permission denied", 403)
        self.assertEqual((status, "operator:read" in diagnosis["Findings"][0]["Cause"]), (2, True))

    def test_differentStates(self):
        """The comparison of states is printed without the line about its progress."""
        comparison = {"Differences": [{"Table": "kvs"}]}
        outcome = self.outcome("doctor|-verify-state", "PUT /v1/txconsul/verify-state", comparison)
        self.assertEqual(outcome, (2, comparison))

    def test_top(self):
        """C{top} ends after one document."""
        self.assertEqual(
            self.outcome("top", "GET /v1/txconsul/requests?seconds=2", {"Seconds": 2}), (0, {"Seconds": 2})
        )

    def test_brokenList(self):
        """If the list of keys breaks off, the output is no valid document."""
        outcome = run("kv get|-keys -recurse", FakeAgent({"GET /v1/kv/?keys=": answer('["a", "b", "c')}))
        self.assertEqual(outcome.status, 1)
        self.assertRaises(ValueError, json.loads, outcome.out)

    def test_changesAreRefused(self):
        """A command that both lists and changes refuses JSON before it changes anything."""
        for line in ("keyring|-install=a", "maint|-enable", "maint|-disable"):
            agent = FakeAgent()
            self.assertEqual((run(line, agent).status, agent.requests), (1, []), line)
