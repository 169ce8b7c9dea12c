"""The warnings about claims that no mapping provides."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.acl.claim_warnings import binding_rule_warnings, claim_assertion_warnings
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule

MAPPINGS = {"ClaimMappings": {"/user/mail": "email"}, "listclaimmappings": {"memberOf": "groups"}}


def warnings_of(selector, type="jwt", config=MAPPINGS, **fields):
    rule = ACLBindingRule(selector=selector, **fields)
    return binding_rule_warnings(rule, ACLAuthMethod(name="m", type=type, config=config))


class BindingRuleTests(SynchronousTestCase):
    def test_unmapped(self):
        """A warning names the claim without a mapping, wherever the selector has it."""
        for selector, claim in (
            ('"a" not in list.grups', "list.grups"),
            ('"a" in list.groups and not (value.email == a or value["e-mail"] is empty)', "value.e-mail"),
            ('"a" not in list.memberOf', "list.memberOf"),
            ("value.groups != a", "value.groups"),
            ("value.Email != a", "value.Email"),
            ("guest not in value", "value.guest"),
        ):
            for type in ("jwt", "oidc"):
                (warning,) = warnings_of(selector, type)
                self.assertIn(f'maps no claim to "{claim}", so', warning)

    def test_mapped(self):
        """A rule that names only mapped claims has no warning."""
        for selector in ("", '"list.x" in list.groups and value.email != "value.x"', "email in value", "list is empty"):
            self.assertEqual(warnings_of(selector, bind_name="user-${value.email}"), [], selector)

    def test_bindName(self):
        """A binding rule also gets a warning if its bind name uses a claim that has no mapping."""
        (warning,) = warnings_of("", config=None, bind_name="user-${value.email}")
        self.assertIn('"value.email"', warning)

    def test_otherType(self):
        """A type of auth method without mappings causes no warning."""
        self.assertEqual(warnings_of("value.x == a", "plugin"), [])

    def test_invalidSelector(self):
        """A stored selector that cannot be parsed causes no error."""
        self.assertEqual(warnings_of("value.x =="), [])


class AssertionTests(SynchronousTestCase):
    def test_variables(self):
        """
        Among claim assertions with C{${node}} variables, only the one with a misspelled claim gets a warning. A
        variable used as a claim's name gets none.
        """
        assertions = ['value.name == "${node}"', "value.nmae != ${node}", 'value["${node}"] == a']
        (warning,) = claim_assertion_warnings(assertions, {"sub": "name"}, {})
        self.assertIn('claim_assertions[1]: no claim is mapped to "value.nmae"', warning)
