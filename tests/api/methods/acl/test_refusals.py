"""Each reason for which a server refuses to write or show a token, a policy, a role, an auth method or a rule."""

from types import SimpleNamespace
from unittest.mock import Mock

from msgspec.structs import replace
from twisted.internet.defer import succeed

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from tests.door.guarded import an_id
from tests.providers.sample_plugins import Believing, account
from txconsul.acl.token_uses import TokenUses
from txconsul.api.methods.acl import login, oidc_metadata, redirects
from txconsul.api.methods.acl.binding_rule_evaluation import apply_binding_rules
from txconsul.api.methods.acl.tokens import INITIAL_DESCRIPTION, MAY_RETURN
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.errors import (
    ACLDisabled,
    InvalidRequest,
    LeadershipLost,
    NotYetUpgraded,
    NotYetWritten,
    PermissionDenied,
    Unavailable,
)
from txconsul.language.duration import MINUTE
from txconsul.language.go.time import pack_time
from txconsul.records.acl.builtin_policies import ANONYMOUS, ANONYMOUS_SECRET, BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.objects import (
    ACLAuthMethod,
    ACLAuthMethodBatchSetRequest,
    ACLBindingRule,
    ACLBindingRuleBatchSetRequest,
    ACLLink,
    ACLNodeIdentity,
    ACLPolicy,
    ACLPolicyBatchSetRequest,
    ACLRole,
    ACLRoleBatchSetRequest,
    ACLServiceIdentity,
    ACLTemplatedPolicy,
    ACLTemplatedPolicyVariables,
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
)
from txconsul.records.acl.requests import (
    BY_ACCESSOR,
    BY_SECRET,
    HIDDEN,
    ACLAuthorizationRequest,
    ACLLoginParams,
    ACLPolicyBatchGetRequest,
    ACLTokenGetRequest,
    ACLTokenSetRequest,
)
from txconsul.records.command import Command
from txconsul.records.raft.log import NO_TIME, Configuration, Server

#: The IDs of a global and of a local token from a login, and an ID that nothing has.
GLOBAL, LOCAL, UNKNOWN = an_id(11), an_id(12), an_id(99)
METHOD = ACLAuthMethod(name="m", type="word")
#: Fields of tokens and roles that are not valid.
INVALID_LINKS = (
    ("missing the service name", {"service_identities": (ACLServiceIdentity(),)}),
    ("invalid name", {"service_identities": (ACLServiceIdentity(service_name='a"'),)}),
    ("invalid name", {"node_identities": (ACLNodeIdentity(node_name='a"', datacenter="dc1"),)}),
    ("missing the template name", {"templated_policies": (ACLTemplatedPolicy(),)}),
    ("other", {"templated_policies": (ACLTemplatedPolicy(template_name="other"),)}),
    ("templated policy", {"templated_policies": (ACLTemplatedPolicy(template_name="builtin/service"),)}),
)


class _ACLTestCase(EndpointTestCase):
    """The state has the token C{boss}, its policy, and the auth method C{m}."""

    def setUp(self):
        super().setUp()
        self.server.acl.methods = Believing()
        self.served.write(Command.ACL_AUTH_METHOD_SET, ACLAuthMethodBatchSetRequest(auth_methods=(METHOD,)))
        self.served.write(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(BUILTIN_POLICIES[MANAGEMENT],)))
        self.soon = pack_time(self.leader.wall() + 5 * MINUTE)

    def has_old_servers(self):
        self.leader.servers_before = lambda release: ["old.dc1"]

    def becomes_secondary(self):
        """Return the list of the methods that are then called in the primary datacenter."""
        self.server.primary, self.server.acl.is_primary, forwarded = "dc0", False, []
        self.server.ask = lambda method, request, context: forwarded.append(method) or succeed("forwarded")
        return forwarded


class TokenTests(_ACLTestCase):
    """Tokens."""

    def write(self, create=False, **fields):
        return self.call("ACL.TokenSet", acl_token=ACLToken(**fields), create=create).tokens[0]

    def test_create(self):
        """
        Creating a token is refused for a reserved or used ID, a negative or doubly given lifetime, and invalid
        identities. A token with an unused ID and one expiration time is accepted.
        """
        scoped = (ACLServiceIdentity(service_name="a", datacenters=("dc1",)),)
        for cause, fields in (
            ("are reserved", {"accessor_id": ANONYMOUS}),
            ("already in use", {"secret_id": an_id(1)}),
            ("should be > 0", {"expiration_ttl": -1}),
            ("cannot both be set", {"expiration_ttl": MINUTE, "expiration_time": self.soon}),
            ("list of datacenters on a local token", {"local": True, "service_identities": scoped}),
            *INVALID_LINKS,
        ):
            self.assertRefused(cause, self.write, True, **fields)
        self.assertEqual(self.write(True, accessor_id=UNKNOWN, expiration_time=self.soon).expiration_time, self.soon)

    def test_update(self):
        """The secret, the locality, the auth method and the lifetime of a token cannot change."""
        fixed = {"accessor_id": GLOBAL, "auth_method": "m", "expiration_time": self.soon}
        self.served.token("s", 11, auth_method="m", expiration_time=self.soon)
        for cause, fields in (
            ("not a valid UUID", {"accessor_id": "1"}),
            ("Cannot modify root ACL", {"secret_id": "manage"}),
            ("Cannot find token", {"accessor_id": UNKNOWN}),
            ("SecretID is not permitted", {"secret_id": "other"}),
            ("Cannot toggle local mode", {"local": True}),
            ("Cannot change AuthMethod", {"auth_method": "other"}),
            ("Cannot change expiration", {"expiration_time": pack_time(self.leader.wall() + MINUTE)}),
            ("Cannot change expiration", {"accessor_id": an_id(1), "auth_method": ""}),
        ):
            self.assertRefused(cause, self.write, **(fixed | fields))
        self.assertEqual(self.write(**fixed, secret_id="s"), self.write(accessor_id=GLOBAL))

    def test_kept_identities(self):
        """An update accepts an identity with an invalid name only if the token has exactly that identity."""
        for name in ("web1.example.com", "WEB01"):
            node, service = ACLNodeIdentity(node_name=name, datacenter="dc1"), ACLServiceIdentity(service_name=name)
            self.served.token("s", 11, node_identities=(node,), service_identities=(service,))
            for field, own, other in (
                ("node_identities", node, replace(node, node_name="a.b")),
                ("node_identities", node, replace(node, datacenter="dc2")),
                ("service_identities", service, replace(service, service_name="a.b")),
            ):
                self.assertEqual(getattr(self.write(accessor_id=GLOBAL, **{field: (own,)}), field), (own,))
                self.assertRefused("invalid name", self.write, accessor_id=GLOBAL, **{field: (own, other)})
                self.assertRefused("invalid name", self.write, accessor_id=an_id(1), **{field: (own,)})

    def test_names(self):
        """
        While a server is too old to know token names, giving a token a new name is refused. A token without a name, an
        update that keeps the name, and a named token from a login are accepted.
        """
        self.served.token("s", 11, name="old", expiration_time=NO_TIME)
        self.has_old_servers()
        self.write()
        self.write(accessor_id=GLOBAL, name="old")
        self.assertRaises(NotYetUpgraded, self.write, name="new")
        self.assertRaises(NotYetUpgraded, self.write, accessor_id=GLOBAL, name="new")
        self.outcome(
            login.store_token(self.server, ACLToken(name="a", auth_method="m", policies=(ACLLink(id=an_id(1)),)))
        )

    def test_clone(self):
        """A token that is missing, has expired or is from a login cannot be cloned."""
        self.served.token("a", 11, auth_method="m")
        self.served.token("b", 12, expiration_time=pack_time(self.leader.wall()))
        for cause, accessor in (("does not exist", UNKNOWN), ("from an auth method", GLOBAL), ("is expired", LOCAL)):
            self.assertRefused(cause, self.call, "ACL.TokenClone", acl_token=ACLToken(accessor_id=accessor))
        self.assertRefused("invalid UUID", self.call, "ACL.TokenDelete", token_id="1")

    def test_cloned_identities(self):
        """A clone keeps an identity whose name a new token could not have."""
        nodes = (ACLNodeIdentity(node_name="a.b", datacenter="dc1"),)
        self.served.token("s", 11, node_identities=nodes)
        self.assertEqual(self.call("ACL.TokenClone", acl_token=ACLToken(accessor_id=GLOBAL)).node_identities, nodes)

    def test_being_deleted(self):
        """Updating a token is refused while its deletion waits to be applied, and updating another token is not."""
        self.served.token("s", 11)
        self.served.consensus.waiting = [None, ACLTokenBatchDeleteRequest(token_ids=(GLOBAL,))]
        self.write(accessor_id=an_id(1))
        self.assertRefused("Cannot find token", self.write, accessor_id=GLOBAL)

    def test_being_created(self):
        """
        A new token is refused if its secret is the accessor ID or the secret of a token whose creation waits to be
        applied.
        """
        token = self.write(True, accessor_id=GLOBAL, secret_id=LOCAL)
        self.served.consensus.waiting = [None, ACLTokenBatchSetRequest(tokens=(token,))]
        self.write(True, secret_id=UNKNOWN)
        for id in (GLOBAL, LOCAL):
            self.assertRefused("already in use", self.write, True, secret_id=id)

    def test_shared(self):
        """
        A secondary datacenter forwards the cloning, deletion or logout of a global or unknown token to the primary, and
        refuses it while two datacenters claim to be the primary. A local token is handled locally in either case.
        """
        for method, fields_of, auth_method in (
            ("ACL.TokenClone", lambda id: {"acl_token": ACLToken(accessor_id=id)}, ""),
            ("ACL.TokenDelete", lambda id: {"token_id": id}, ""),
            ("ACL.Logout", lambda id: {"token": id.replace("1", "2", 1)}, "m"),
        ):
            self.setUp()
            for number in (11, 12):
                secret = an_id(number).replace("1", "2", 1)
                self.served.token(secret, number, local=number == 12, auth_method=auth_method)
            forwarded, shared = self.becomes_secondary(), (GLOBAL,) if auth_method else (GLOBAL, UNKNOWN)
            for id in shared:
                self.call(method, **fields_of(id))
            self.server.check_shared_write = Mock(side_effect=Unavailable("two primaries"))
            for id in shared:
                self.assertRefused("two primaries", self.call, method, **fields_of(id))
            self.call(method, **fields_of(LOCAL))
            self.assertEqual(forwarded, [method] * len(shared))

    def test_bootstrap(self):
        """
        ACL bootstrapping is refused before the anonymous token exists, in a present or former secondary datacenter, in
        a secured cluster, with a malformed or used secret, and after it has succeeded once.
        """
        self.assertRaises(NotYetWritten, self.call, "ACL.BootstrapTokens")
        self.served.token(ANONYMOUS_SECRET, 2)
        self.served.token(LOCAL, 11)
        for cause, name, value in (
            ("ACL support disabled: bootstrap ACLs in the primary datacenter, dc0", "primary", "dc0"),
            ("was a secondary one", "changes_role", lambda: True),
            ("management.token", "secure", object()),
        ):
            patch = self.patch(self.server, name, value)
            self.assertRefused(cause, self.call, "ACL.BootstrapTokens")
            patch.restore()
        for cause, secret in (("wrong length", "1"), ("already exists", GLOBAL), ("already exists", LOCAL)):
            self.assertRefused(cause, self.call, "ACL.BootstrapTokens", bootstrap_secret=secret)
        self.call("ACL.BootstrapTokens")
        self.server.secure = object()
        self.assertRefused("reset index", self.call, "ACL.BootstrapTokens")

    def test_read(self):
        """
        Reading a token by its accessor ID needs C{acl:read}, and its secret is hidden without C{acl:write}. A batch
        read leaves out tokens that do not exist.
        """
        fields = {"token_id": an_id(1), "token_id_type": BY_ACCESSOR}
        response = self.assertNeeds("acl:read", lambda token: self.call("ACL.TokenRead", token, **fields))
        self.assertEqual(response.token.secret_id, HIDDEN)
        for permissions, secrets in (("", []), ("acl:read", [HIDDEN]), ("acl:write", ["boss"])):
            response = self.call("ACL.TokenBatchRead", permitted(permissions), accessor_ids=(an_id(1), UNKNOWN))
            self.assertEqual([token.secret_id for token in response.tokens], secrets)

    def test_links(self):
        """
        Expanding or resolving a token returns those of its policies and roles that exist. Resolving a policy that the
        token lacks is denied, and an unknown token is refused.
        """
        self.served.write(Command.ACL_ROLE_SET, ACLRoleBatchSetRequest(roles=(ACLRole(id=an_id(3), name="r"),)))
        token = ACLToken(
            accessor_id=GLOBAL,
            secret_id="s",
            policies=(ACLLink(id=an_id(1)), ACLLink(id=UNKNOWN)),
            roles=(ACLLink(id=an_id(3)), ACLLink(id=UNKNOWN)),
            templated_policies=(ACLTemplatedPolicy(template_name="of a later release"),),
        )
        self.served.write(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,), allow_missing_links=True))
        expanded = self.call("ACL.TokenRead", token_id="s", token_id_type=BY_SECRET, expanded=True)
        resolved = self.call("ACL.PolicyResolve", token="s", policy_ids=(an_id(1),))
        names = [[one.name for one in some] for some in (expanded.expanded_roles, expanded.expanded_policies, resolved)]
        self.assertEqual(names, [["r"], ["p1"], ["p1"]])
        self.assertRaises(PermissionDenied, self.call, "ACL.PolicyResolve", token="s", policy_ids=(MANAGEMENT,))
        self.assertRefused("ACL not found", self.call, "ACL.RoleResolve", token="other")

    def test_reportedUse(self):
        """
        Reporting the use of tokens needs C{node:write} for the reporting node. A server that stores all tokens ignores
        an unknown ID, while one that only caches the primary's tokens keeps it.
        """
        for has_cache in (False, True):
            self.server.token_uses = TokenUses(0.0)
            self.server.primary, self.server.acl.primary_tokens = "dc0", object() if has_cache else None
            fields = {"node": "n", "accessor_ids": (an_id(1), UNKNOWN)}
            self.assertNeeds(
                "node:write:n", lambda token, fields=fields: self.call("Operator.ReportTokenUse", token, **fields)
            )
            self.assertEqual(len(self.server.token_uses), 1 + has_cache)


class RedirectTests(_ACLTestCase):
    """Which datacenter gets a request."""

    def test_disabled(self):
        """
        With ACLs disabled, choosing the datacenter for a token's write, read or deletion, or for a login, raises
        C{ACLDisabled}.
        """
        self.server.token_resolver, self.server.acl.replicates_tokens = None, True
        for name in ("TokenSet", "TokenRead", "TokenDelete", "Login"):
            method = METHODS[f"ACL.{name}"]
            self.assertRaises(ACLDisabled, method.redirect, method.request(), self.server)

    def test_withoutTokens(self):
        """
        A secondary datacenter that does not replicate tokens refuses local tokens and logins, and sends requests for
        global tokens to the primary. Writing a global token is refused while two datacenters claim to be the primary.
        """
        redirect = METHODS["ACL.TokenSet"].redirect
        local, shared = (ACLTokenSetRequest(acl_token=ACLToken(local=local)) for local in (True, False))
        self.assertEqual(redirect(local, self.server), local)
        self.becomes_secondary()
        self.assertRefused("Local tokens are disabled", redirect, local, self.server)
        self.assertRefused("Token replication is required", redirects.require_tokens, shared, self.server)
        for route in (redirect, redirects.redirect_to_tokens):
            self.assertEqual(route(shared, self.server).datacenter, "dc0")
        addressed = replace(shared, datacenter="dc0")
        for route in (redirects.require_tokens, redirects.redirect_to_tokens):
            self.assertIs(route(addressed, self.server), addressed)
        self.server.check_shared_write = Mock(side_effect=Unavailable("two primaries"))
        self.assertRefused("two primaries", redirect, shared, self.server)

    def test_logoutElsewhere(self):
        """A secondary without tokens passes a logout on to the datacenter that it names: the token may be local."""
        self.becomes_secondary()
        method = METHODS["ACL.Logout"]
        routed = [method.redirect(method.request(datacenter=name), self.server).datacenter for name in ("", "dc2")]
        self.assertEqual(routed, ["dc0", "dc2"])

    def test_resolvedInPrimary(self):
        """The primary datacenter does not redirect the request for a token."""
        request = ACLTokenGetRequest(token_id="unknown", token_id_type=BY_SECRET, datacenter="dc1")
        self.assertEqual(redirects.redirect_resolution(request, self.server), request)

    def test_beforeReplication(self):
        """Until the tokens are replicated, only a local token is resolved here by its secret."""
        self.becomes_secondary()
        self.served.token("local", 12, local=True)
        self.server.acl.replication_token = lambda: "token"
        for replicates, request, datacenter in (
            (True, ACLTokenGetRequest(token_id="boss", token_id_type=BY_SECRET), "dc0"),
            (True, ACLTokenGetRequest(token_id="boss", token_id_type=BY_SECRET, datacenter="dc3"), "dc3"),
            (True, ACLTokenGetRequest(token_id="local", token_id_type=BY_SECRET), ""),
            (True, ACLTokenGetRequest(token_id=an_id(1), token_id_type=BY_ACCESSOR), ""),
            (True, ACLPolicyBatchGetRequest(token="local"), ""),
            (False, ACLPolicyBatchGetRequest(token="local"), "dc0"),
        ):
            self.server.acl.replicates_tokens = replicates
            self.assertEqual(redirects.redirect_resolution(request, self.server).datacenter, datacenter, request)


class ObjectTests(_ACLTestCase):
    """Policies, roles and templates."""

    def write_policy(self, **fields):
        return self.call("ACL.PolicySet", policy=ACLPolicy(**{"name": "new", **fields})).policies[0]

    def test_policies(self):
        """
        A policy's write is refused for an invalid or used name, an invalid or unknown ID, a change to a built-in
        policy's rules or datacenters, and new rules that would be ignored. Such rules may stay if they are stored
        already.
        """
        builtin, ignored = {"id": MANAGEMENT, "rules": BUILTIN_POLICIES[MANAGEMENT].rules}, 'other = "deny"'
        self.served.policy(2, ignored)
        for cause, fields in (
            ("invalid Name", {"name": "builtin/a"}),
            ("invalid UUID", {"id": "1"}),
            ("cannot find policy", {"id": UNKNOWN}),
            ("already exists", {"id": an_id(1), "name": "p2"}),
            ("Changing the Datacenters", {**builtin, "datacenters": ("dc1",)}),
            ("Changing the Rules", {"id": MANAGEMENT}),
            ("would be ignored", {"rules": ignored}),
            ("would be ignored", {"id": an_id(1), "rules": ignored}),
        ):
            self.assertRefused(cause, self.write_policy, **fields)
        self.write_policy(**builtin)
        self.write_policy(id=an_id(2), rules=ignored, datacenters=("dc1",))

    def test_roles(self):
        """A role needs a valid name and valid identities."""
        for cause, fields in (("no Name", {"name": ""}), ("invalid Name", {"name": "a b"}), *INVALID_LINKS):
            self.assertRefused(cause, self.call, "ACL.RoleSet", role=ACLRole(**{"name": "r", **fields}))

    def test_freshIDs(self):
        """A new object never gets the ID of an existing one."""
        self.served.write(Command.ACL_ROLE_SET, ACLRoleBatchSetRequest(roles=(ACLRole(id=an_id(1), name="r"),)))
        rule = ACLBindingRule(auth_method="m", bind_type="service", bind_name="a")
        self.leader.new_id = iter([an_id(1), *[an_id(1), UNKNOWN] * 3]).__next__
        self.call("ACL.BindingRuleSet", binding_rule=rule)
        role = self.call("ACL.RoleSet", role=ACLRole(name="new")).roles[0]
        ids = [role.id, self.write_policy().id, self.call("ACL.BindingRuleSet", binding_rule=rule).id]
        self.assertEqual(ids, [UNKNOWN] * 3)

    def test_read(self):
        """
        Reading and listing policies need C{acl:read}, and the list leaves out their rules. A batch read without
        permission is empty, and a missing object is returned as C{None}.
        """
        read = self.assertNeeds("acl:read", lambda token: self.call("ACL.PolicyRead", token, policy_id=an_id(1)))
        self.assertEqual(self.call("ACL.PolicyBatchRead", permitted(), policy_ids=(read.id,)), [])
        listed = self.assertNeeds("acl:read", lambda token: self.call("ACL.PolicyList", token))
        self.assertEqual({policy.rules for policy in listed}, {""})
        self.assertIsNone(self.call("ACL.AuthMethodRead", permitted("acl:read")))
        self.assertEqual([*map(METHODS["ACL.PolicyRead"].absent, (None, read))], [True, False])

    def test_templates(self):
        """Templates need C{acl:read}, and a name that exists."""
        name = "builtin/dns"
        found = self.assertNeeds("acl:read", lambda token: self.call("ACL.TemplatedPolicies", token, name=name))
        self.assertEqual(list(found), [name])
        self.assertRefused("Invalid templated policy Name", self.call, "ACL.TemplatedPolicies", name="other")
        self.assertRefused("does not exist", self.call, "ACL.TemplatedPolicyPreview", name="other")

    def test_anyName(self):
        """
        C{Agent.AuthorizeLarge} for keys needs write permission for some key, and passes without ACLs.
        C{ACL.AuthorizeAny} tells a token with all permissions that it may write keys.
        """
        self.assertNeeds("key:write:k", lambda token: self.call("Agent.AuthorizeLarge", token, resources=("key",)))
        self.call("Agent.AuthorizeLarge", ALLOW_ALL)
        requests = (ACLAuthorizationRequest(access="write", resource="key"),)
        self.assertTrue(self.call("ACL.AuthorizeAny", requests=requests)[0].allow)

    def test_explainedDefault(self):
        """An explanation names the default policy."""
        self.server.agent = SimpleNamespace(parse_in_thread=lambda work: succeed(work()))
        for self.server.acl_default_allow, policy in ((True, "allow"), (False, "deny")):
            self.assertEqual(self.call("ACL.Explain").default_policy, policy)


class LoginTests(_ACLTestCase):
    """Auth methods, binding rules and logins."""

    def write_method(self, **fields):
        return self.call("ACL.AuthMethodSet", auth_method=replace(METHOD, **fields))

    def bind(self, **fields):
        rule = ACLBindingRule(auth_method="m", bind_type="service", bind_name="a")
        return self.call("ACL.BindingRuleSet", binding_rule=replace(rule, **fields))

    def bound(self, claim, **fields):
        """Return what a stored rule gives to a login whose variable C{v} has a value."""
        rule = ACLBindingRule(id=an_id(5), auth_method="m", **fields)
        self.served.write(Command.ACL_BINDING_RULE_SET, ACLBindingRuleBatchSetRequest(binding_rules=(rule,)))
        return finish(apply_binding_rules(self.store, "m", SimpleNamespace(variables={"v": claim}), "dc1", None))

    def test_rules_in_claim(self):
        """A claim cannot end or escape the quoted name in the rules of a template."""
        rule = {"bind_type": "templated-policy", "bind_name": "builtin/api-gateway"}
        rule["bind_vars"] = ACLTemplatedPolicyVariables(name="${v}")
        self.assertEqual(self.bound("a.b", **rule).templated_policies[0].template_variables.name, "a.b")
        for claim in ('a"', "\\x61"):
            self.assertRefused("quote or backslash", self.bound, claim, **rule)

    def test_policy_with_slash(self):
        """The name of a bound policy may have a slash from the rule, but not from a claim."""
        self.served.write(Command.ACL_POLICY_SET, self.call("ACL.PolicySet", policy=ACLPolicy(name="team/a")))
        self.assertEqual(len(self.bound("a", bind_type="policy", bind_name="team/${v}").policies), 1)
        self.assertRefused("invalid bind name", self.bound, "team/a", bind_type="policy", bind_name="${v}")

    def test_being_deleted(self):
        """Updating a policy, a role or a binding rule is refused while its deletion waits to be applied."""
        role = self.call("ACL.RoleSet", role=ACLRole(name="r"))
        self.served.write(Command.ACL_ROLE_SET, role)
        for kind, field, record in (
            ("Policy", "policy", ACLPolicy(id=an_id(1), name="p")),
            ("Role", "role", role.roles[0]),
            ("BindingRule", "binding_rule", self.bind()),
        ):
            self.call(f"ACL.{kind}Set", **{field: record})
            self.served.consensus.waiting.append(self.call(f"ACL.{kind}Delete", **{f"{field}_id": record.id}))
            self.assertRefused("cannot find", self.call, f"ACL.{kind}Set", **{field: record})

    def test_deleted_meanwhile(self):
        """The update of a binding rule is refused if the rule is deleted while the update waits for the auth method."""
        id, empty_identity = self.bind().id, self.server.acl.methods.empty_identity

        def delete_first(method):
            self.served.write(Command.ACL_BINDING_RULE_DELETE, self.call("ACL.BindingRuleDelete", binding_rule_id=id))
            return empty_identity(method)

        self.server.acl.methods.empty_identity = delete_first
        self.assertRefused("cannot find", self.bind, id=id)

    def log_in(self, **fields):
        return self.call("ACL.Login", **{"auth": ACLLoginParams(auth_method="m", bearer_token="a"), **fields})

    def test_methods(self):
        """
        An auth method is refused for an invalid name, lifetime or token locality, a changed type, global tokens in a
        secondary datacenter, and features that an old server lacks. An update without a type keeps the stored type.
        """
        self.becomes_secondary()
        self.has_old_servers()
        self.server.acl.methods.validate_type = lambda name: succeed(None)
        for cause, fields in (
            ("no Name", {"name": ""}),
            ("invalid Name", {"name": "a b"}),
            ("is immutable", {"type": "other"}),
            ("cannot be less than", {"max_token_ttl": 1}),
            ("should be one of", {"token_locality": "other"}),
            ("only be used in the primary", {"token_locality": "global"}),
            ("TokenNameFormat can be set when", {"token_name_format": "a"}),
            ("oidc can be written when", {"name": "new", "type": "oidc"}),
        ):
            self.assertRefused(cause, self.write_method, **fields)
        self.assertEqual(self.write_method(type="").type, "word")

    def test_rules(self):
        """
        A binding rule is refused for an invalid or unknown ID, a changed auth method, an invalid selector, and
        variables or a template name that do not fit. An update without an auth method keeps the stored one.
        """
        id, template = self.bind().id, {"bind_type": "templated-policy", "bind_name": "builtin/service"}
        variables = ACLTemplatedPolicyVariables(name="a")
        for cause, fields in (
            ("invalid UUID", {"id": "1"}),
            ("cannot find binding rule", {"id": UNKNOWN}),
            ("is immutable", {"id": id, "auth_method": "other"}),
            ("Selector is invalid", {"selector": "other == 1"}),
            ("BindVars cannot be set", {"bind_vars": variables}),
            ("does not match existing template", {**template, "bind_name": "other"}),
            ("failed validation", template),
        ):
            self.assertRefused(cause, self.bind, **fields)
        self.assertEqual(self.bind(id=id, auth_method="", bind_vars=variables, **template).auth_method, "m")

    def test_requests(self):
        """A login is refused without credentials or with an ACL token, and a logout is refused without a token."""
        self.assertRefused("Missing auth", self.log_in, auth=None)
        self.assertRefused("do not provide a token", self.log_in, token="boss")
        self.assertRefused("no valid token ID", self.call, "ACL.Logout")

    def test_changedMeanwhile(self):
        """
        A login fails if its auth method was created anew while it waited, if its token would have no policy or
        identity, or if the token's auth method does not exist.
        """
        self.bind()
        earlier = replace(login.find_method(self.server, "m"), create_index=1)
        self.assertRefused("ACL not found", login.token_for, self.server, earlier, account("a"), "", None)
        token = ACLToken(auth_method="m")
        self.assertRefused("Permission denied", login.store_token, self.server, token)
        self.assertRefused(
            "Failed to apply",
            login.store_token,
            self.server,
            replace(self.log_in(), accessor_id="", secret_id="", auth_method="x"),
        )

    def test_globalTokens(self):
        """
        A login that would create a global token is refused while two datacenters claim to be the primary, and in a
        secondary datacenter.
        """
        self.bind()
        self.write_method(token_locality="global")
        self.server.check_shared_write = Mock(side_effect=InvalidRequest("two primaries"))
        self.assertRefused("two primaries", self.log_in)
        self.becomes_secondary()
        self.assertRefused("only be used in the primary", self.log_in)

    def test_usedStates(self):
        """
        Marking an OIDC login's state as used is refused the second time, even after another state was marked. A server
        that is no longer the leader marks none.
        """
        first, second, third = (SimpleNamespace(id=id, expires=self.leader.wall() // 10**9) for id in "abc")
        for one in (first, second):
            self.outcome(oidc_metadata.mark_as_used(self.server, one))
        self.assertRefused("already used", oidc_metadata.mark_as_used, self.server, first)
        self.server.status = self.server.status._replace(is_leader=False)
        self.assertRefused(LeadershipLost.text, oidc_metadata.mark_as_used, self.server, third)

    def test_repeatedCallback(self):
        """The code of a state that was used is not sent to the provider again."""
        used = SimpleNamespace(id="a", expires=0)
        self.outcome(oidc_metadata.mark_as_used(self.server, used))
        self.server.acl.methods.browser_login = lambda method: succeed(
            Mock(read_state=lambda *_: used, redeem=self.fail)
        )
        request = METHODS["ACL.OIDCCallback"].request()
        self.assertRefused("already used", self.call, "ACL.OIDCCallback", auth=replace(request.auth, auth_method="m"))

    def test_negative_index(self):
        """An auth method is refused with a negative index, which a server that runs Consul cannot decode."""
        method = replace(METHOD, name="other", create_index=-1)
        self.assertRefused("CreateIndex is out of range", self.call, "ACL.AuthMethodSet", auth_method=method)


class ReturningTokenTests(_ACLTestCase):
    """The deletion of a token whose secret is in C{acl.tokens.initial_management}."""

    def may_return(self, secret, **fields):
        self.server.acl.initial_token = "initial"
        self.served.token(secret, 12, local=True, **fields)
        return self.call("ACL.TokenDelete", token_id=LOCAL).endswith(MAY_RETURN)

    def test_primary(self):
        """
        The reply to a token's deletion warns that the token may return only if its secret is C{initial_management}.
        """
        self.assertEqual([self.may_return(secret) for secret in ("initial", "other")], [True, False])

    def test_otherServers(self):
        """
        With several servers, the deletion of a token with another secret warns only if the token has the description
        of an initial management token, since another server may have that secret in its settings.
        """
        self.server.consensus.configuration = Configuration(servers=(Server(id="a"), Server(id="b")))
        warnings = [self.may_return("other", description=text) for text in (INITIAL_DESCRIPTION, "for backups")]
        self.assertEqual(warnings, [True, False])

    def test_secondary(self):
        """
        In a secondary datacenter, the reply to deleting the C{initial_management} token does not warn that it may
        return.
        """
        self.becomes_secondary()
        self.assertFalse(self.may_return("initial"))

    def test_secured(self):
        """In a secured cluster, which refuses C{initial_management}, the reply does not warn."""
        self.server.secure = Mock()
        self.assertFalse(self.may_return("initial"))
