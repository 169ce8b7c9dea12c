"""ACL tokens, policies, roles and auth methods in the replicated state."""

from io import BytesIO
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import vectors
from tests.state.acl_commands import AccessControlled, acl_commands, uuid
from tests.state.driving import rows
from txconsul.api.methods.acl.tokens import token_list_keys
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.acl.builtin_policies import ANONYMOUS, BUILTIN_POLICIES, MANAGEMENT, TEMPLATES
from txconsul.records.acl.objects import (
    ACLAuthMethodBatchDeleteRequest,
    ACLBindingRuleBatchDeleteRequest,
    ACLLink,
    ACLNodeIdentity,
    ACLPolicy,
    ACLPolicyBatchDeleteRequest,
    ACLPolicyBatchSetRequest,
    ACLRoleBatchDeleteRequest,
    ACLServiceIdentity,
    ACLTemplatedPolicy,
    ACLTemplatedPolicyVariables,
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.acl.requests import ACLTokenListRequest
from txconsul.records.command import IGNORABLE, Command
from txconsul.state.db.watches import table
from txconsul.state.machine import StateMachine


class ACLTestCase(SynchronousTestCase):
    """A state with ACL commands."""

    def setUp(self) -> None:
        self.it = AccessControlled()
        self.acl = self.it.store.tables.acl

    def refused(self, result: object, text: str) -> None:
        """Check that the command was refused with this text."""
        self.assertIsInstance(result, InvalidRequest)
        self.assertEqual(str(result), text)

    def done(self, result: object) -> None:
        """Check that the command was not refused."""
        self.assertNotIsInstance(result, Exception)

    def index(self, name: str) -> int:
        """Return an entry of the index table."""
        return self.it.store.tables.index(name)


class BootstrapTests(ACLTestCase):
    """The bootstrap token."""

    def bootstrap(self, number: int, reset_index: int = 0) -> Any:
        """Create it."""
        token = ACLToken(accessor_id=uuid(number), secret_id=f"s{number}")
        request = ACLTokenBootstrapRequest(token=token, reset_index=reset_index)
        return self.it.apply(Command.ACL_BOOTSTRAP, request)

    def test_once(self) -> None:
        """The bootstrap token is created once, and again only with the index of the last time."""
        self.assertEqual(self.it.store.acl_tokens.bootstrap_index, 0)
        self.done(self.bootstrap(1))
        self.assertEqual(self.it.store.acl_tokens.bootstrap_index, 1)
        self.refused(self.bootstrap(2), "ACL bootstrap no longer allowed")
        self.refused(self.bootstrap(2, 7), "Invalid ACL bootstrap reset index")
        self.done(self.bootstrap(2, 1))
        self.assertEqual(self.it.store.acl_tokens.bootstrap_index, 4)
        self.assertEqual(sorted(self.acl.tokens.rows), ["s1", "s2"])

    def test_refusedToken(self) -> None:
        """If the token cannot be written, the bootstrap is still possible."""
        request = ACLTokenBootstrapRequest(token=ACLToken(accessor_id=uuid(1)))
        self.refused(
            self.it.apply(Command.ACL_BOOTSTRAP, request),
            "failed inserting bootstrap token: Missing ACL Token SecretID",
        )
        self.done(self.bootstrap(1))


class TokenTests(ACLTestCase):
    """Tokens."""

    def test_written(self) -> None:
        """A token is found by both its ids, keeps its CreateIndex, and wakes watches on tokens."""
        woken = self.it.watch(table("acl-tokens"))
        self.done(self.it.token(1, description="one"))
        self.assertEqual(woken, [1])
        self.it.token(1, description="other")
        index, token = self.it.store.acl_tokens.of(uuid(1).upper())
        assert token is not None
        self.assertEqual((index, token.create_index, token.modify_index, token.description), (2, 1, 2, "other"))
        self.assertEqual(self.it.store.acl_tokens.with_secret("s1"), (2, token))
        self.assertEqual(self.it.store.acl_tokens.with_secret("S1"), (2, None))

    def test_globalListWoken(self) -> None:
        """A secondary datacenter's query is woken by exactly the commands that change its list."""
        it, request = self.it, ACLTokenListRequest(include_global=True)
        links = (ACLLink(id=uuid(1)),)
        for number, change in enumerate(
            [
                lambda: it.token(1, policies=links, roles=links, options={"allow_missing_links": True}),
                *(lambda: it.policy(1), lambda: it.policy(1, rules="# new"), lambda: it.policy(1, "renamed")),
                *(lambda: it.role(1), lambda: it.role(1, description="new"), lambda: it.role(1, "renamed")),
                *(lambda: it.policy(2), lambda: it.policy(2, "unlinked"), lambda: it.role(2)),
                *(lambda: it.token(2, local=True), lambda: it.token(2), lambda: it.token(2, local=True)),
                lambda: it.apply(Command.ACL_POLICY_DELETE, ACLPolicyBatchDeleteRequest(policy_ids=(uuid(2),))),
                lambda: it.apply(Command.ACL_POLICY_DELETE, ACLPolicyBatchDeleteRequest(policy_ids=(uuid(1),))),
                lambda: it.apply(Command.ACL_ROLE_DELETE, ACLRoleBatchDeleteRequest(role_ids=(uuid(1),))),
                lambda: it.apply(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(uuid(2),))),
                lambda: it.apply(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(uuid(1),))),
            ]
        ):
            before, woken = [*it.store.acl_tokens.list(request)[1]], it.watch(*token_list_keys(request))
            self.done(change())
            self.assertEqual(bool(woken), [*it.store.acl_tokens.list(request)[1]] != before, number)

    def test_refused(self) -> None:
        """
        A token needs both ids, which cannot change, and all linked objects must exist; otherwise the whole command is
        undone.
        """
        self.it.token(1)
        before = rows(self.it.store)
        good = ACLToken(accessor_id=uuid(7), secret_id="s7")
        policy, role = (ACLLink(id=uuid(8)),), (ACLLink(id=uuid(9)),)
        for changes, text in (
            ({"secret_id": ""}, "Missing ACL Token SecretID"),
            ({"accessor_id": ""}, "Missing ACL Token AccessorID"),
            ({"accessor_id": "x"}, "failed token lookup: index error: UUID must be 36 characters"),
            ({"accessor_id": uuid(1)}, "The ACL Token SecretID field is immutable"),
            ({"policies": policy}, f"No such policy with ID: {uuid(8)}"),
            ({"roles": role}, f"No such role with ID: {uuid(9)}"),
            (
                {"policies": (ACLLink(name="p"),)},
                "Encountered a Token with policies linked by Name in the state store",
            ),
            ({"roles": (ACLLink(name="r"),)}, "Encountered a Token with roles linked by Name in the state store"),
            ({"auth_method": "m"}, "No such auth method with Name: m"),
            (
                {"service_identities": (ACLServiceIdentity(),)},
                "Encountered a Token with an empty service identity name in the state store",
            ),
            (
                {"node_identities": (ACLNodeIdentity(node_name="n"),)},
                "Encountered a Token with an empty node identity datacenter in the state store",
            ),
            (
                {"expiration_time": pack_time(-1)},
                "token expiration time cannot be before the unix epoch: 1969-12-31T23:59:59.999999999Z",
            ),
        ):
            self.refused(self.it.tokens(good, replace(good, **changes)), text)
            self.assertEqual(rows(self.it.store), before)

    def test_compared(self) -> None:
        """
        With C{cas}, a token is written only if its C{modify_index} is the stored one, or 0 for a new token. A token
        that does not match is skipped, and the others in its batch are written.
        """
        cas = {"cas": True}
        self.it.token(1, modify_index=3, options=cas)
        self.assertEqual(self.acl.tokens.rows, {})
        self.it.token(1, options=cas)
        self.assertEqual(list(self.acl.tokens.rows), ["s1"])
        stale = ACLToken(accessor_id=uuid(1), secret_id="s1", description="stale")
        fresh = ACLToken(accessor_id=uuid(2), secret_id="s2")
        self.done(self.it.tokens(stale, fresh, **cas))
        self.assertEqual((self.acl.tokens.rows["s1"].description, self.acl.tokens.rows["s2"].modify_index), ("", 3))
        self.it.token(1, modify_index=2, description="new", options=cas)
        self.assertEqual(self.acl.tokens.rows["s1"].description, "new")

    def test_links(self) -> None:
        """
        A token's links are stored with the names that its policies and roles have at the write. A read gives their
        current names and leaves out deleted ones, while the stored row is unchanged.
        """
        self.it.policy(1, "one")
        self.it.policy(2, "two")
        self.it.role(3, "three", policies=(ACLLink(id=uuid(2)),))
        self.it.token(4, policies=(ACLLink(id=uuid(1)), ACLLink(id=uuid(2))), roles=(ACLLink(id=uuid(3), name="?"),))
        written = self.acl.tokens.rows["s4"]
        self.assertEqual(
            [link.name for link in (*(written.policies or ()), *(written.roles or ()))], ["one", "two", "three"]
        )
        self.assertIs(self.it.store.acl_tokens.with_secret("s4")[1], written)
        self.it.policy(1, "uno")
        self.it.apply(Command.ACL_POLICY_DELETE, ACLPolicyBatchDeleteRequest(policy_ids=(uuid(2), uuid(77))))
        self.it.apply(Command.ACL_ROLE_DELETE, ACLRoleBatchDeleteRequest(role_ids=(uuid(3),)))
        self.assertIs(self.acl.tokens.rows["s4"], written)
        read = self.it.store.acl_tokens.with_secret("s4")[1]
        self.assertEqual(read, replace(written, policies=(ACLLink(id=uuid(1), name="uno"),), roles=()))

    def test_missingLinks(self) -> None:
        """A replicated token may arrive before the objects that it links to."""
        link = ACLLink(id=uuid(1), name="later")
        self.it.token(2, policies=(link,), options={"allow_missing_links": True})
        self.assertEqual(self.acl.tokens.rows["s2"].policies, (link,))
        self.assertEqual(
            self.it.store.acl_tokens.with_secret("s2")[1], replace(self.acl.tokens.rows["s2"], policies=())
        )
        self.it.policy(1, "later")
        self.assertIs(self.it.store.acl_tokens.with_secret("s2")[1], self.acl.tokens.rows["s2"])

    def test_replicated(self) -> None:
        """Local tokens are never replicated, and the auth method of others may exist only in the primary datacenter."""
        replicated = {"from_replication": True}
        self.refused(self.it.token(1, local=True, options=replicated), "Cannot replicate local tokens")
        self.done(self.it.token(1, auth_method="theirs", options=replicated))

    def test_unprivileged(self) -> None:
        """If required, a token must have at least one privilege."""
        must = {"prohibit_unprivileged": True}
        self.refused(self.it.token(1, options=must), "Token has no privileges")
        lost = {**must, "allow_missing_links": True}
        self.refused(self.it.token(1, policies=(ACLLink(id=uuid(1)),), options=lost), "Token has no privileges")
        self.done(self.it.token(1, service_identities=(ACLServiceIdentity(service_name="web"),), options=must))

    def test_hash(self) -> None:
        """A token without a hash gets the same one as in Consul."""
        captured = 0
        for vector in vectors.load("log_captured"):
            if vector["decoded"].get("name") == "ACLTokenSet":
                for token in vector["decoded"]["body"]["Tokens"]:
                    links = {
                        kind: tuple(ACLLink(id=one["ID"]) for one in token[kind.title()] or ())
                        for kind in ("policies", "roles")
                    }
                    self.it.token(
                        captured, description=token["Description"], options={"allow_missing_links": True}, **links
                    )
                    self.assertEqual(self.acl.tokens.rows[f"s{captured}"].hash, bytes.fromhex(token["Hash"]["hex"]))
                    captured += 1
        self.assertGreater(captured, 1)

    def test_deleted(self) -> None:
        """All tokens except the anonymous one can be deleted; missing ones do not change the index."""
        self.it.token(1)
        self.it.apply(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(uuid(2),)))
        self.assertEqual(self.index("acl-tokens"), 1)
        self.it.tokens(ACLToken(accessor_id=ANONYMOUS, secret_id="anonymous"))
        request = ACLTokenBatchDeleteRequest(token_ids=(uuid(1), ANONYMOUS))
        self.refused(
            self.it.apply(Command.ACL_TOKEN_DELETE, request),
            "Deletion of the builtin anonymous token is not permitted",
        )
        self.assertEqual(len(self.acl.tokens.rows), 2)
        self.it.apply(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(uuid(1),)))
        self.assertEqual((list(self.acl.tokens.rows), self.index("acl-tokens")), (["anonymous"], 5))

    def test_expiring(self) -> None:
        """
        C{expiring.before} lists the tokens that expire before a time, the earliest first, separately for local and
        global ones. A deleted token is no longer listed.
        """
        for number, seconds, local in ((1, 30, False), (2, 10, False), (3, 20, False), (4, 5, True)):
            self.it.token(number, expiration_time=pack_time(seconds * 10**9), local=local)
        self.it.token(5)
        at = pack_time(30 * 10**9)
        self.assertEqual(list(self.acl.expiring.before(at, local=False)), ["s2", "s3"])
        self.assertEqual(list(self.acl.expiring.before(at, local=True)), ["s4"])
        self.it.apply(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(uuid(2),)))
        self.assertEqual(list(self.acl.expiring.before(at, local=False)), ["s3"])


class PolicyTests(ACLTestCase):
    """Policies."""

    def test_written(self) -> None:
        """A policy keeps its CreateIndex and is found by id and name; names are unique."""
        self.it.policy(1, "One", rules="a")
        self.it.policy(1, "one", rules="b")
        index, policy = self.it.store.acl_policies.policy(uuid(1))
        assert policy is not None
        self.assertEqual((index, policy.create_index, policy.modify_index, policy.rules), (2, 1, 2, "b"))
        self.assertEqual(self.it.store.acl_policies.policy_by_name("ONE"), (2, policy))
        self.refused(self.it.policy(2, "ONE"), 'A policy with name "ONE" already exists')
        request = ACLPolicyBatchSetRequest(policies=(ACLPolicy(name="x"),))
        self.refused(self.it.apply(Command.ACL_POLICY_SET, request), "Missing ACL Policy ID")
        request = ACLPolicyBatchSetRequest(policies=(ACLPolicy(id=uuid(1)),))
        self.refused(self.it.apply(Command.ACL_POLICY_SET, request), "Missing ACL Policy Name")

    def test_builtin(self) -> None:
        """A built-in policy can be renamed, but its rules and datacenters cannot change, and it cannot be deleted."""

        def change(**changes: Any) -> Any:
            policy = replace(BUILTIN_POLICIES[MANAGEMENT], **changes)
            return self.it.apply(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(policy,)))

        self.done(change())
        self.done(change(name="all"))
        end = "the builtin global-management policy is not permitted"
        self.refused(change(rules=""), f"Changing the Rules for {end}")
        self.refused(change(datacenters=("dc1",)), f"Changing the Datacenters of {end}")
        deletion = ACLPolicyBatchDeleteRequest(policy_ids=(MANAGEMENT,))
        self.refused(self.it.apply(Command.ACL_POLICY_DELETE, deletion), f"Deletion of {end}")


class RoleTests(ACLTestCase):
    """Roles."""

    def test_written(self) -> None:
        """
        A role is found by ID and by name, and read with the current names of its policies. A duplicate name is refused,
        and so is a missing policy unless missing links are allowed.
        """
        self.it.policy(1, "one")
        self.it.role(2, "Two", policies=(ACLLink(id=uuid(1)),))
        self.it.policy(1, "uno")
        index, role = self.it.store.acl_policies.role_by_name("two")
        assert role is not None
        self.assertEqual((index, role.policies), (3, (ACLLink(id=uuid(1), name="uno"),)))
        self.assertEqual(self.it.store.acl_policies.role(uuid(2)), (3, role))
        self.assertEqual(self.it.store.acl_policies.role_by_name("three"), (3, None))
        self.refused(self.it.role(3, "two"), 'A role with name "two" already exists')
        self.refused(self.it.role(3, policies=(ACLLink(id=uuid(4)),)), f"No such policy with ID: {uuid(4)}")
        self.done(self.it.role(3, policies=(ACLLink(id=uuid(4)),), allow_missing_links=True))

    def test_templatedPolicies(self) -> None:
        """A role's templated policies get the ID of their template, which must exist and have its variables."""

        def give(name: str, variable: str | None = None) -> Any:
            variables = None if variable is None else ACLTemplatedPolicyVariables(name=variable)
            return self.it.role(
                1, "r", templated_policies=(ACLTemplatedPolicy(template_name=name, template_variables=variables),)
            )

        for name, variable in (
            ("builtin/dns", None),
            ("builtin/service", "web-1"),
            ("builtin/api-gateway", "Any Name"),
        ):
            self.done(give(name, variable))
            (given,) = self.acl.roles.rows[uuid(1).replace("-", "")].templated_policies or ()
            self.assertEqual(given.template_id, TEMPLATES[name].id)
        beginning = f"encountered a Role r ({uuid(1)}) with an"
        self.refused(give(""), f"{beginning} empty templated policy name in the state store")
        self.refused(give("builtin/x"), f'{beginning} invalid templated policy name "builtin/x"')
        self.refused(
            give("builtin/service", "Web"),
            f'{beginning} invalid templated policy: service identity "Web" has an invalid name. '
            "Only lowercase alphanumeric characters, '-' and '_' are allowed",
        )
        for variable, problem in ((None, "Invalid type. Expected: object, given: null"), ("", "name is required")):
            self.refused(
                give("builtin/api-gateway", variable),
                f"{beginning} invalid templated policy: 1 error occurred:\n\t* {problem}\n\n",
            )


class LoginTests(ACLTestCase):
    """Auth methods and binding rules."""

    def test_methodTakesItsOwnAlong(self) -> None:
        """
        Deleting an auth method for global tokens also deletes its binding rules and global tokens. Its local token and
        the objects of other methods stay.
        """
        self.it.method("m", token_locality="global")
        self.it.method("other")
        self.it.rule(1, "M")
        self.it.rule(2, "other")
        self.it.token(3, auth_method="m")
        self.it.token(4, auth_method="m", local=True)
        self.it.token(5, auth_method="other")
        request = ACLAuthMethodBatchDeleteRequest(auth_method_names=("M", "none"))
        self.done(self.it.apply(Command.ACL_AUTH_METHOD_DELETE, request))
        self.assertEqual(list(self.acl.auth_methods.rows), ["other"])
        self.assertEqual([rule.auth_method for rule in self.acl.binding_rules.rows.values()], ["other"])
        self.assertEqual(list(self.acl.tokens.rows), ["s4", "s5"])
        for name in ("acl-auth-methods", "acl-binding-rules", "acl-tokens"):
            self.assertEqual(self.index(name), self.it.index)

    def test_rules(self) -> None:
        """A binding rule needs an existing auth method; deleting one with an invalid id has no effect."""
        self.refused(self.it.rule(1, "m"), "failed inserting acl binding rule: auth method not found")
        self.refused(self.it.rule(1, ""), "Missing ACL Binding Rule Auth Method")
        self.it.method("m")
        self.done(self.it.rule(1, "m"))
        request = ACLBindingRuleBatchDeleteRequest(binding_rule_ids=("x", uuid(1)))
        self.done(self.it.apply(Command.ACL_BINDING_RULE_DELETE, request))
        self.assertEqual(self.acl.binding_rules.rows, {})


def thawed(machine: StateMachine) -> StateMachine:
    """Return a second state, restored from a snapshot of the first."""
    other = StateMachine()
    for _ in other.restore(BytesIO(b"".join(machine.freeze()))):
        continue
    return other


class AnyCommandsTests(SynchronousTestCase):
    """Any commands."""

    def test_wholeOrNothing(self) -> None:
        """A refused command changes nothing, and each state is the same after a snapshot."""

        @given(st.lists(acl_commands, max_size=12))
        def same(commands: Any) -> None:
            it = AccessControlled()
            for type_, record in commands:
                before = rows(it.store)
                if isinstance(it.apply(type_, record), InvalidRequest):
                    self.assertEqual(rows(it.store), before)
            other = thawed(it.machine)
            self.assertEqual(rows(other.store), rows(it.store))
            self.assertEqual(b"".join(other.freeze()), b"".join(it.machine.freeze()))
            late = pack_time(10**12)
            for local in (False, True):
                ending = [list(one.store.tables.acl.expiring.before(late, local=local)) for one in (it, other)]
                self.assertEqual(*ending)

        same()

    def test_captured(self) -> None:
        """Every recorded ACL command of a real leader is applied."""
        machine, seen = StateMachine(), set()
        for index, vector in enumerate(vectors.load("log_captured"), 1):
            data = vectors.data(vector)
            type_ = data[0] & ~IGNORABLE
            if Command(type_).name.startswith("ACL_"):
                machine.apply(index, data, None)
                seen.add(type_)
        self.assertGreater(len(seen), 7)
        self.assertEqual(rows(thawed(machine).store), rows(machine.store))
