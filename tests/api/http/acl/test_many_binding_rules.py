"""A login with an auth method that has many binding rules."""

from unittest.mock import patch

from tests.api.http.acl.guarded_api import ACLTestCase
from tests.providers.sample_plugins import Believing
from txconsul.api.methods.acl.binding_rule_evaluation import RULES_PER_STEP, apply_binding_rules
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.records import filter

RULES = 70


class ManyRulesTests(ACLTestCase):
    def setUp(self):
        super().setUp()
        self.it.granting.methods = Believing()
        self.it.done("PUT", "/v1/acl/auth-method", {"Name": "m", "Type": "word"})
        for number in range(RULES):
            rule = {"Selector": f'serviceaccount.name matches "^team{number}$"', "BindName": f"service{number}"}
            self.it.done("PUT", "/v1/acl/binding-rule", {"AuthMethod": "m", "BindType": "service", **rule})

    def login(self, who):
        status, token = self.it.say("POST", "/v1/acl/login", {"AuthMethod": "m", "BearerToken": who}, "")
        self.assertEqual(status, 200, token)
        return [identity["ServiceName"] for identity in token["ServiceIdentities"]]

    def test_compiledOnce(self):
        """A second login compiles no selector, although other filters have displaced them from the process's cache."""
        self.login("team1")
        filter._filters.clear()
        with patch.object(filter, "compile_filter", side_effect=AssertionError):
            self.assertEqual(self.login("team7"), ["service7"])

    def test_steps(self):
        """Other work can run after every few rules."""
        store = self.it.served.store
        identity = self.successResultOf(Believing().identify(store.acl_logins.method("m")[1], "team1"))
        steps = apply_binding_rules(store, "m", identity, "dc1", SizedCache("acl_selectors", Budget()))
        self.assertEqual(len([*steps]), (RULES - 1) // RULES_PER_STEP)
