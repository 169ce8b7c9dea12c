"""The warnings of writes in a cluster, and the doctor's findings about the stored objects."""

import json

from msgspec.structs import replace
from twisted.internet.defer import Deferred, fail
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.auto_config.intro_tokens import authorization
from tests.api.methods.acl.permitted import permitted
from tests.features.doctor.faults import ROOT, FaultTestCase
from tests.features.doctor.object_check.states import ID, State
from txconsul.api.http.acl import objects
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.method_registry import call_method
from txconsul.errors import NoLeader
from txconsul.features.doctor.reports.sections import stored_state
from txconsul.features.doctor.reports.stored_objects import NAMED_MAX, find_object_warnings
from txconsul.features.doctor.rules.stored_objects import check_object_warnings
from txconsul.records.acl.objects import ACLToken
from txconsul.records.operator.doctor import AgentReport, Examination
from txconsul.records.operator.object_problems import ObjectWarnings, WarnedObjects
from txconsul.system.scheduling.time_slices import TimeSlicer

KEYS = {"JWTValidationPubKeys": authorization()["authorization"]["static"]["jwt_validation_pub_keys"]}
METHOD = {"Name": "m", "Type": "jwt", "Config": {**KEYS, "ListClaimMappings": {"groups": "groups"}}}
RULE = {"AuthMethod": "m", "Selector": "guests not in list.groups", "BindType": "service", "BindName": "web"}
WITHOUT_TLS = [{"Name": "db", "SNI": "db.example"}]


def findings_in(state, authorizer=ALLOW_ALL, has_acls=True):
    report = AgentReport(object_warnings=finish(find_object_warnings(state.store, authorizer, has_acls)))
    return [*check_object_warnings(Examination(reports=(report,)))]


def with_token(secret):
    state = State()
    state.tables.acl.tokens.put(secret, ACLToken(accessor_id=ID, secret_id=secret, description=secret))
    return state


class FindingTests(SynchronousTestCase):
    def test_reference(self):
        """
        A token whose secret contains a reference such as C{${file:root}} is reported by its accessor ID, without the
        secret. The finding is critical if the secret is only the reference, and otherwise a warning.
        """
        for secret, severity in (
            ("${file:root}", "critical"),
            ("${env:root}", "critical"),
            ("x${env:root}", "warning"),
        ):
            (finding,) = findings_in(with_token(secret))
            self.assertEqual((finding.problem, finding.severity), ("reference-as-secret", severity))
            self.assertIn(ID, finding.cause)
            self.assertNotIn("root", repr(finding))

    def test_otherSecrets(self):
        """A secret that only resembles a reference is not reported."""
        for secret in ("pa$$word", "${root}", "file:root"):
            self.assertEqual(findings_in(with_token(secret)), [])

    def test_withoutACLs(self):
        """Tokens and binding rules are not reported while ACLs are off."""
        state = with_token("${file:root}").method().binding_rule(selector="value.a != b")
        self.assertEqual((len(findings_in(state)), findings_in(state, has_acls=False)), (2, []))

    def test_hiddenACLObjects(self):
        """
        For a caller without C{acl:read}, findings give the number of affected tokens and binding rules, but do not name
        them.
        """
        state = with_token("${file:root}").method().binding_rule(selector="value.claim != b")
        token, rule = findings_in(state, permitted("operator:read"))
        for finding in (token, rule):
            self.assertIn("1 is not named", finding.cause)
            self.assertNotRegex(repr(finding), f"{ID}|value.claim")

    def test_someHiddenEntries(self):
        """The finding names the entries that the caller may read, and counts the others."""
        state = State()
        for name in ("open", "secret1", "secret2"):
            state.entry("terminating-gateway", name, Services=WITHOUT_TLS)
        (finding,) = findings_in(state, permitted("service:read:open"))
        self.assertRegex(finding.cause, 'terminating-gateway "open": .* 2 more are not named')
        self.assertNotIn("secret", repr(finding))

    def test_limit(self):
        """A finding names at most C{NAMED_MAX} objects, and says how many more there are."""
        state = State()
        for number in range(NAMED_MAX + 1):
            state.entry("terminating-gateway", f"g{number}", Services=WITHOUT_TLS)
        self.assertIn("1 more is not named", findings_in(state)[0].cause)

    def test_whoseReport(self):
        """
        A follower's warnings about stored objects become a finding only if the leader's report has no result of its own
        search.
        """
        found = ObjectWarnings(config_entries=WarnedObjects(count=1))
        follower = AgentReport(address="f", leader="l", object_warnings=found)
        for of_leader, count in ((ObjectWarnings(), 0), (None, 1)):
            leader = replace(follower, address="l", object_warnings=of_leader)
            self.assertEqual(len([*check_object_warnings(Examination(reports=(follower, leader)))]), count)


@slow
class ClusterTests(FaultTestCase):
    def warning(self, agent, path, body):
        response = agent.ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.text)
        return response.headers.get("x-consul-warning", "")

    def test_everyAgentWarns(self):
        """The leader, a follower and a client agent warn of an unmapped claim, and not of a mapped one."""
        self.start()
        self.do(self.leader, "PUT", "acl/auth-method", METHOD)
        wrong = {**RULE, "Selector": "guests not in list.grups"}
        for agent in (self.leader, self.followers[0], self.client):
            self.assertEqual(self.warning(agent, "acl/binding-rule", RULE), "")
            self.assertIn("list.grups", self.warning(agent, "acl/binding-rule", wrong))

    def test_failedRead(self):
        """Writing a binding rule succeeds without a warning if the read of its auth method fails afterwards."""
        self.start(1)
        self.do(self.leader, "PUT", "acl/auth-method", {**METHOD, "Config": KEYS})

        def call_unless_read(call, method, request, context):
            return (
                fail(NoLeader()) if method.name == "ACL.AuthMethodRead" else call_method(call, method, request, context)
            )

        self.patch(objects, "call_method", call_unless_read)
        self.assertEqual(self.warning(self.client, "acl/binding-rule", RULE), "")

    def test_commands(self):
        """
        C{config write} prints the warning about a gateway's service without TLS. C{acl binding-rule create} and
        C{update} print the warning about an unmapped claim once.
        """
        self.start(1)
        self.do(self.leader, "PUT", "acl/auth-method", METHOD)
        file = self.folder / "entry.json"
        file.write_text(json.dumps({"Kind": "terminating-gateway", "Name": "out", "Services": WITHOUT_TLS}))
        self.assertIn('Warning: The service "db"', self.command(self.client, "config", "write", str(file)))
        id = self.do(self.leader, "PUT", "acl/binding-rule", RULE)["ID"]
        for words in (["create", "-method=m", "-bind-name=web"], ["update", f"-id={id}"]):
            printed = self.command(self.client, "acl", "binding-rule", *words, "-selector=value.a != b")
            self.assertEqual(printed.count("Warning: The auth method"), 1)

    def test_mappingRemoved(self):
        """
        The doctor names a binding rule for as long as its auth method does not map the claim that the rule's selector
        uses.
        """
        self.start()
        self.do(self.client, "PUT", "acl/auth-method", METHOD)
        id = self.do(self.client, "PUT", "acl/binding-rule", RULE)["ID"]
        self.assertEqual(self.findings(self.client), [])
        self.do(self.client, "PUT", "acl/auth-method/m", {**METHOD, "Config": KEYS})
        self.assertIn(id, self.until_found(self.client, "unmapped-claim", 5)["Cause"])
        self.do(self.client, "PUT", "acl/auth-method/m", METHOD)
        self.until_found(self.client, None, 5)

    def unchecked_objects(self):
        diagnosis = self.do(self.client, "GET", "txconsul/diagnosis")
        return [phrase for phrase in diagnosis["NotChecked"] if phrase.startswith("stored tokens")]

    def test_finishedSearch(self):
        """Stored objects that were searched are not listed as not checked."""
        self.start()
        self.assertEqual(self.unchecked_objects(), [])

    def test_slowSearchIsListed(self):
        """If no server's search ends in time, the stored objects are listed as not checked."""
        self.start_with_endless_search()
        self.assertEqual(len(self.unchecked_objects()), 1)

    def test_slowSearch(self):
        """A server whose search of stored objects does not end still sends the rest of its report."""
        self.start_with_endless_search()
        self.assertEqual(self.findings(self.client), [])

    def start_with_endless_search(self):
        self.start()
        self.patch(stored_state, "find_object_warnings", lambda *arguments: ())
        run = TimeSlicer.run
        self.patch(TimeSlicer, "run", lambda slicer, steps: Deferred() if steps == () else run(slicer, steps))
