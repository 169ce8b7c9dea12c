"""C{/v1/acl/}: auth methods, binding rules, logging in and out."""

from typing import Any
from unittest.mock import patch

from tests.api.http.acl.guarded_api import ACLTestCase
from tests.providers.sample_plugins import Believing
from txconsul.system.throttled_log import ThrottledLog


class LoginTests(ACLTestCase):
    """An agent at which one can log in."""

    def setUp(self) -> None:
        super().setUp()
        self.it.granting.methods = Believing()
        self.it.done("PUT", "/v1/acl/auth-method", {"Name": "m", "Type": "word", "MaxTokenTTL": "5m"})

    def test_leeway(self) -> None:
        """A leeway is a number of nanoseconds. If it looks like seconds, the error explains this."""
        text = "AuthMethod decoding failed: ClockSkewLeeway is a number of nanoseconds: 60 seconds are 60000000000"
        for config in ({"ClockSkewLeeway": 60}, {"clockskewleeway": 60.0}, {"ClockSkewLeeway": "60"}):
            self.refused(400, text, "PUT", "/v1/acl/auth-method", {"Name": "ci", "Type": "word", "Config": config})

    def test_usableLeeway(self) -> None:
        """A leeway of a millisecond, and those that are not positive, reach the auth method's own check."""
        config = {"ClockSkewLeeway": 1_000_000, "ExpirationLeeway": 0, "NotBeforeLeeway": -1}
        method = {"Name": "ci", "Type": "word", "Config": config}
        self.assertIn("nothing is to be configured", self.it.say("PUT", "/v1/acl/auth-method", method)[1])

    def bind(self, **more: Any) -> Any:
        """Write a binding rule."""
        return self.it.done("PUT", "/v1/acl/binding-rule", {"AuthMethod": "m", **more})

    def login(self, who: str, **more: Any) -> tuple[int, Any]:
        """Log in."""
        return self.it.say("POST", "/v1/acl/login", {"AuthMethod": "m", "BearerToken": who, **more}, "")

    def test_reasonInLog(self) -> None:
        """A login that no binding rule grants anything gets only "Permission denied", while the log has the reason."""
        for rule, reason in (
            (None, "has no binding rules"),
            ({"Selector": "serviceaccount.name == other"}, "Selector of none of its 1 binding rules"),
            ({}, "names the role absent, which does not exist"),
        ):
            if rule is not None:
                self.bind(BindType="role", BindName="absent", **rule)
            with patch.object(ThrottledLog, "warn") as warn:
                self.assertEqual(self.login("web"), (403, "Permission denied"))
            self.assertIn(reason, warn.call_args.kwargs["why"])

    def test_bound(self) -> None:
        """A login gets a token with the links of its binding rules, which expires after the method's maximum time."""
        self.assertEqual(self.login("web"), (403, "Permission denied"))
        self.bind(BindType="service", BindName="${serviceaccount.name}", Selector="serviceaccount.name != other")
        self.bind(BindType="node", BindName="n-${serviceaccount.name}")
        self.bind(BindType="role", BindName="absent")
        variables = {"Name": "tp-${serviceaccount.name}"}
        self.bind(BindType="templated-policy", BindName="builtin/service", BindVars=variables)
        status, token = self.login("Web", Meta={"b": "2", "a": "1"})
        self.assertEqual(status, 200, token)
        self.assertEqual(token["ServiceIdentities"], [{"ServiceName": "web"}])
        self.assertEqual(token["NodeIdentities"], [{"NodeName": "n-web", "Datacenter": "dc1"}])
        self.assertEqual(token["TemplatedPolicies"][0]["TemplateVariables"], {"name": "tp-web"})
        self.assertEqual(token["Description"], 'token created via login: {"a":"1","b":"2"}')
        self.assertIs(token["Local"], True)
        self.assertIn("ExpirationTime", token)
        self.assertNotIn("ServiceIdentities", self.login("other")[1])
        self.assertEqual(self.login("no name")[0], 500)

    def test_logout(self) -> None:
        """A logout deletes the token. A token that was not created by a login stays."""
        self.bind(BindType="service", BindName="web")
        secret = self.login("web")[1]["SecretID"]
        self.assertIs(self.it.done("POST", "/v1/acl/logout", token=secret), True)
        self.refused(403, "ACL not found", "POST", "/v1/acl/logout", token=secret)
        self.refused(403, "Permission denied: token wasn't created via login", "POST", "/v1/acl/logout")
        self.refused(401, "Supplied token does not exist", "POST", "/v1/acl/logout", token="")

    def test_refusedRules(self) -> None:
        """Invalid binding rules are refused."""
        at, head = "/v1/acl/binding-rule", "Invalid Binding Rule: invalid BindName or BindVars"
        for body, text in (
            ({}, "Invalid Binding Rule: no AuthMethod is set"),
            ({"AuthMethod": "x"}, 'cannot find auth method with name "x"'),
            ({"AuthMethod": "m", "BindType": "service"}, "Invalid Binding Rule: no BindName is set"),
            (
                {"AuthMethod": "m", "BindType": "service", "BindName": "A b"},
                f'{head}: failed to validate bindType "service": invalid bind name: "A b"',
            ),
            (
                {"AuthMethod": "m", "BindType": "x", "BindName": "a"},
                f'{head}: invalid Binding Rule: unknown BindType "x"',
            ),
        ):
            self.refused(500, text, "PUT", at, body)
        self.assertIn("Selector is invalid", self.it.say("PUT", at, {"AuthMethod": "m", "Selector": "x == y"})[1])

    def test_methods(self) -> None:
        """
        Deleting an auth method deletes its binding rules and tokens. Deleting it again gets 404, and a method with an
        unknown type or invalid configuration is refused.
        """
        rule = self.bind(BindType="service", BindName="web")
        secret = self.login("web")[1]["SecretID"]
        self.assertEqual([one["Name"] for one in self.it.done("GET", "/v1/acl/auth-methods")], ["m"])
        self.assertEqual(self.it.done("GET", "/v1/acl/binding-rules?authmethod=m"), [rule])
        self.assertIs(self.it.done("DELETE", "/v1/acl/auth-method/m"), True)
        self.assertEqual(self.it.done("GET", "/v1/acl/binding-rules"), [])
        self.assertEqual(self.it.say("GET", "/v1/acl/token/self", token=secret)[0], 403)
        self.refused(404, "Cannot find auth method to delete", "DELETE", "/v1/acl/auth-method/m")
        text = "Invalid Auth Method: Type should be one of: [word]"
        self.refused(500, text, "PUT", "/v1/acl/auth-method", {"Name": "n", "Type": "x"})
        text = "Invalid Auth Method: nothing is to be configured"
        self.refused(500, text, "PUT", "/v1/acl/auth-method", {"Name": "n", "Type": "word", "Config": {"a": 1}})
