"""A rule that withholds a name also withholds its other spellings, from writes that add them."""

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.cli.invoking import invoke
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.testing import MemoryCluster

GRANTS = """
service_prefix "" { policy = "write" intentions = "write" }
node_prefix "" { policy = "write" }
query_prefix "" { policy = "write" }
"""
RESTRICTIONS = 'service "db" { policy = "deny" } node "db" { policy = "read" } query_prefix "d" { policy = "read" }'


def writes(name):
    """Return each way of adding a name, as a method, a path and a body."""
    proxy = {"Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": name}}
    node, intention = {"Node": "other", "Address": "192.0.2.1"}, {"SourceName": "web", "Action": "allow"}

    def txn(kind, verb, **fields):
        return "PUT", "txn", [{kind: {"Verb": verb, **fields}}]

    def entry(kind, **fields):
        return "PUT", "config", {"Kind": kind, "Name": name, **fields}

    return [
        ("PUT", "agent/service/register", {"Name": name, "ID": "a"}),
        ("PUT", "agent/service/register", {"Name": "b", **proxy}),
        ("PUT", "agent/service/register", {"Name": "c", "Port": 1, "Connect": {"SidecarService": {"Name": name}}}),
        ("PUT", "agent/service/register", {"Name": name, "ID": "d", "Kind": "terminating-gateway", "Port": 1}),
        ("PUT", "catalog/register", {**node, "Service": {"Service": name, "ID": "a"}}),
        ("PUT", "catalog/register", {**node, "Service": {"Service": "b", **proxy}}),
        ("PUT", "catalog/register", {**node, "Service": {"Service": name, "ID": "c", "Kind": "ingress-gateway"}}),
        ("PUT", "catalog/register", {**node, "Node": name}),
        txn("Service", "set", Node="other", Service={"Service": name, "ID": "d"}),
        txn("Service", "set", Node="other", Service={"Service": "e", "ID": "e", **proxy}),
        txn("Node", "set", Node={**node, "Node": name}),
        entry("service-defaults", Protocol="http"),
        entry("service-resolver", ConnectTimeout="3s"),
        ("POST", "connect/intentions", {**intention, "DestinationName": name}),
        ("PUT", f"connect/intentions/exact?source=api&destination={name}", {"Action": "allow"}),
        entry("service-intentions", Sources=[{"Name": "web", "Action": "allow"}]),
        ("POST", "query", {"Name": name, "Service": {"Service": "web"}}),
    ]


class RuleTests(SynchronousTestCase):
    """Which rule forbids the new name C{DB1}."""

    def rule(self, rules, shared="", name="DB1"):
        """@param rules: pairs such as C{db=deny}; a star marks a prefix."""

        def policy(text):
            pairs = [word.split("=") for word in text.split()]
            kinds = {True: "service_prefix", False: "service"}
            return read_rules(
                "\n".join(f'{kinds["*" in key]} "{key.rstrip("*")}" {{ policy = "{value}" }}' for key, value in pairs)
            )

        base = PolicyAuthorizer([policy(shared)], default=True) if shared else None
        return PolicyAuthorizer([policy(rules)], default=True, base=base).rule_in_other_case("service", name)

    def test_moreSpecific(self):
        """A rule that is more specific than the grant forbids the name."""
        for rules, expected in (
            ("db1=deny", 'service "db1"'),
            ("*=write Db1=read", 'service "Db1"'),
            ("DB1*=write db1=read", 'service "db1"'),
            ("D*=write db*=deny", 'service_prefix "db"'),
            ("d*=read DB*=write db1*=read", 'service_prefix "db1"'),
            ("d*=read longer*=read Other*=write", 'service_prefix "d"'),
        ):
            self.assertEqual(self.rule(rules), expected, rules)

    def test_granted(self):
        """A grant for the very spelling counts, unless the other rule is more specific."""
        for rules in ("DB1=write db1=deny", "DB*=write db*=read", "*=read DB*=write", "db=deny db12*=deny db1=write"):
            self.assertEqual(self.rule(rules), "", rules)

    def test_shared(self):
        """Shared rules count like a token's own, which replace them."""
        self.assertEqual(self.rule("web=write", shared="db1=read"), 'service "db1"')
        self.assertEqual(self.rule("db1=write", shared="db1=read"), "")
        self.assertEqual(self.rule("db*=read", shared="DB*=write"), "")

    def test_sharedGrant(self):
        """A shared grant for the very spelling counts."""
        self.assertEqual(self.rule("db1=deny", shared="DB1=write"), "")


class _TeamTestCase(SynchronousTestCase):
    """@ivar team: the secret of a token with L{GRANTS}."""

    def setUp(self):
        self.cluster = self.enterContext(MemoryCluster(1, 1, configuration={"acl": acl(token_ttl="1s")}))
        self.client = self.cluster["client1"]
        self.policy = self.write("PUT", "acl/policy", {"Name": "team", "Rules": GRANTS})["ID"]
        self.team = self.write("PUT", "acl/token", {"Policies": [{"Name": "team"}]})["SecretID"]
        self.write("PUT", "catalog/register", {"Node": "other", "Address": "192.0.2.1"})

    def write(self, method, path, body=b"", secret=ROOT):
        response = ask(self.client, method, path, body, secret)
        self.assertEqual(response.status, 200, (path, body, response.text))
        return response.json() if response.body else None

    def restrict(self, rules=RESTRICTIONS):
        self.write("PUT", f"acl/policy/{self.policy}", {"Name": "team", "Rules": GRANTS + rules})
        self.cluster.advance(35)

    def assertRefused(self, method, path, body):
        response = ask(self.client, method, path, body, self.team)
        self.assertIn(response.status, (403, 409), (path, body))
        self.assertRegex(response.text, r'the rule (service|node|query_prefix) \\?"db?\\?" also applies')


@slow
class WriteTests(_TeamTestCase):
    """Requests at a client agent."""

    def test_added(self):
        """Every way of adding the name is refused, and the refusal names the rule."""
        self.restrict()
        for request in writes("DB"):
            self.assertRefused(*request)

    def test_ruleWithCapitals(self):
        """A rule with capitals withholds the name in lower case."""
        self.restrict('service "DB" { policy = "deny" }')
        self.assertIn('the rule service "DB"', ask(self.client, *writes("db")[0], self.team).text)

    def test_renamed(self):
        """An instance, a destination or a query cannot be renamed to it."""
        self.restrict()
        results = [self.write(*request, self.team) for request in writes("Shop")]
        for request in writes("DB"):
            self.assertRefused(*request)
        self.assertRefused("PUT", f"query/{results[-1]['ID']}", writes("DB")[-1][2])

    def test_respelled(self):
        """A node or a config entry that is stored in a forbidden spelling cannot get another one."""

        def requests(name, address):
            yield "PUT", "catalog/register", {"Node": name, "Address": address}
            yield "PUT", "config", {"Kind": "service-defaults", "Name": name}

        for request in requests("DB", "192.0.2.2"):
            self.write(*request, self.team)
        self.restrict()
        for request in requests("Db", "192.0.2.3"):
            self.assertRefused(*request)

    def test_unusedDestination(self):
        """The destination of a service that is no proxy adds no name."""
        self.restrict()
        service = {"Service": "web", "Proxy": {"DestinationServiceName": "DB"}}
        self.write("PUT", "catalog/register", {"Node": "other", "Address": "192.0.2.1", "Service": service}, self.team)

    def test_clusterWideEntry(self):
        """Rules for names do not apply to a config entry that needs C{mesh:write}."""
        self.restrict('mesh = "write" service "GLOBAL" { policy = "deny" }')
        self.write("PUT", "config", {"Kind": "proxy-defaults", "Name": "global"}, self.team)

    def test_granted(self):
        """Rules for the very spelling allow every way."""
        exact = 'service "DB" { policy = "write" intentions = "write" }'
        self.restrict(f'{RESTRICTIONS} {exact} node "DB" {{ policy = "write" }} query "DB" {{ policy = "write" }}')
        for request in writes("DB"):
            self.write(*request, self.team)

    def test_stored(self):
        """What is stored in that spelling can be written again, and deleted."""
        query = [self.write(*request, self.team) for request in writes("DB")][-1]["ID"]
        self.restrict()
        for request in (
            *[request for request in writes("DB") if request[0] == "PUT"],
            ("PUT", f"query/{query}", writes("DB")[-1][2]),
            ("PUT", "catalog/register", {"Node": "DB", "Address": "192.0.2.2"}),
            ("PUT", "agent/check/register", {"Name": "alive", "ServiceID": "a", "TTL": "1h"}),
            ("PUT", "agent/service/deregister/a", b""),
            ("PUT", "catalog/deregister", {"Node": "other", "ServiceID": "a"}),
            ("PUT", "catalog/deregister", {"Node": "DB"}),
            ("DELETE", "connect/intentions/exact?source=web&destination=DB", b""),
            ("DELETE", "config/service-resolver/DB", b""),
            ("DELETE", "config/service-resolver/DB", b""),
            ("DELETE", f"query/{query}", b""),
        ):
            self.write(*request, self.team)


@slow
class RestartTests(_TeamTestCase):
    """An agent whose files have C{DB} and C{web} leaves, and starts again."""

    def setUp(self):
        super().setUp()
        services = [{"name": name, "token": self.team} for name in ("DB", "web")]
        self.client.configuration["services"] = services
        self.restart()
        self.restrict()

    def restart(self):
        self.write("PUT", "agent/leave")
        self.cluster.until(lambda: not self.client.is_up)
        self.cluster.advance(5)
        self.client.start()
        self.cluster.advance(10)

    def registered(self):
        return sorted(self.write("GET", "catalog/services").keys() - {"consul"})

    def findings(self):
        archive = Path(self.mktemp())
        archive.write_bytes(ask(self.client, "GET", "snapshot").body)
        found = json.loads(invoke("migrate", "check", "-format=json", str(archive)).out)["Findings"]
        return [finding for finding in found if "letter case" in finding["Cause"]]

    def test_refusedAlone(self):
        """Anti-entropy cannot register the service anew, but registers the other one."""
        self.assertEqual(self.registered(), ["DB", "web"])
        self.restart()
        self.assertEqual(self.registered(), ["web"])

    def test_noAdviceForReader(self):
        """C{migrate check} does not name a token that could never register the service."""
        rules = 'service_prefix "" { policy = "read" } service "db" { policy = "deny" }'
        self.write("PUT", f"acl/policy/{self.policy}", {"Name": "team", "Rules": rules})
        self.assertEqual(self.findings(), [])

    def test_advice(self):
        """C{migrate check} names the service beforehand. With the rule that it advises, the service comes back."""
        [finding] = self.findings()
        self.assertIn('service "DB" anew', finding["Cause"])
        self.restrict(RESTRICTIONS + finding["Action"].partition("add the rule")[2].removesuffix("."))
        self.assertEqual(self.findings(), [])
        self.restart()
        self.assertEqual(self.registered(), ["DB", "web"])
