"""The tables of the ACL system."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from typing import Any

from txconsul.records.acl.builtin_policies import SERVICE_TEMPLATE
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLLink, ACLPolicy, ACLRole, ACLToken, expires
from txconsul.state.db.recent_changes import RecentChanges, ReturningLinks
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.table import Index, Journal, Table
from txconsul.state.db.uuid_keys import digits
from txconsul.state.db.watches import GLOBAL_TOKENS, LINKED_NAMES, Key, acl_token_key, table

#: The position of the instant in a time's 15 bytes. Sorting these bytes sorts the times.
_INSTANT = slice(1, 13)


class Expiring:
    """Indexes the tokens that expire by their expiration time, local and global ones separately."""

    def __init__(self) -> None:
        #: The secrets, by instant and secret.
        self._ordered: dict[bool, OrderedRows[str]] = {False: OrderedRows(), True: OrderedRows()}

    def move(self, secret: str, before: ACLToken | None, after: ACLToken | None) -> None:
        """A token changed."""
        if before is not None and expires(before):
            self._ordered[before.local].discard(_expiry_key(secret, before))
        if after is not None and expires(after):
            self._ordered[after.local].put(_expiry_key(secret, after), secret)

    def first(self, *, local: bool) -> bytes | None:
        """The instant at which the next token expires, as 12 of a time's 15 bytes; None if there is none."""
        key = next(iter(self._ordered[local]), None)
        return None if key is None else key[: _INSTANT.stop - _INSTANT.start]

    def before(self, instant: bytes, *, local: bool) -> Iterator[str]:
        """The secrets of tokens that expire before a time (its 15 bytes), the earliest first."""
        bound = instant[_INSTANT]
        for key in self._ordered[local]:
            if key[: len(bound)] >= bound:
                return
            yield key[len(bound) :].decode("utf-8", "surrogateescape")


def _expiry_key(secret: str, token: ACLToken) -> bytes:
    assert token.expiration_time is not None
    return token.expiration_time[_INSTANT] + secret.encode("utf-8", "surrogateescape")


class ACLTables:
    """
    Policies, roles and binding rules are stored by the digits of their ids, tokens by their secrets, auth methods by
    their names in lower case. Responses about a table have the table's index. Lists of tokens and roles have narrower
    watch keys too, since secondary datacenters wait for them, and each response is long.
    """

    def __init__(self, journal: Journal) -> None:
        self.policies_by_name: Index[str, ACLPolicy] = Index(lambda key, policy: (policy.name.lower(),))
        self.roles_by_name: Index[str, ACLRole] = Index(lambda key, role: (role.name.lower(),))
        self.roles_by_policy: Index[str, ACLRole] = Index(lambda key, role: _link_ids(role.policies))
        self.tokens_by_accessor: Index[str, ACLToken] = Index(lambda key, token: (digits(token.accessor_id),))
        self.tokens_by_policy: Index[str, ACLToken] = Index(lambda key, token: _link_ids(token.policies))
        self.tokens_by_role: Index[str, ACLToken] = Index(lambda key, token: _link_ids(token.roles))
        self.tokens_by_auth_method: Index[str, ACLToken] = Index(
            lambda key, token: (token.auth_method.lower(),) if token.auth_method else ()
        )
        self.tokens_by_service: Index[str, ACLToken] = Index(_service_names)
        self.policies: Table[str, ACLPolicy] = Table(
            "acl-policies",
            journal,
            indexes=(self.policies_by_name,),
            touches=_linked_watch_keys("acl-policies", self.tokens_by_policy, self.roles_by_policy),
        )
        self.roles: Table[str, ACLRole] = Table(
            "acl-roles",
            journal,
            indexes=(self.roles_by_name, self.roles_by_policy),
            touches=_linked_watch_keys("acl-roles", self.tokens_by_role),
        )
        self.tokens: Table[str, ACLToken] = Table(
            "acl-tokens",
            journal,
            indexes=(
                self.tokens_by_accessor,
                self.tokens_by_policy,
                self.tokens_by_role,
                self.tokens_by_auth_method,
                self.tokens_by_service,
            ),
            touches=_token_watch_keys,
        )
        #: Of the objects that secondary datacenters copy.
        self.changes: dict[str, RecentChanges[Any]] = {
            "policies": RecentChanges(attrgetter("id")),
            "roles": RecentChanges(attrgetter("id")),
            "tokens": RecentChanges(lambda token: "" if token.local else token.accessor_id),
        }
        for name, changes in self.changes.items():
            getattr(self, name).follow(changes)
        self.policies.follow(ReturningLinks(self.roles, self.roles_by_policy, self.changes["roles"]))
        self.policies.follow(ReturningLinks(self.tokens, self.tokens_by_policy, self.changes["tokens"]))
        self.roles.follow(ReturningLinks(self.tokens, self.tokens_by_role, self.changes["tokens"]))
        self.expiring = Expiring()
        self.tokens.follow(self.expiring)
        self.auth_methods: Table[str, ACLAuthMethod] = Table(
            "acl-auth-methods", journal, touches=_watch_keys("acl-auth-methods")
        )
        self.binding_rules_by_auth_method: Index[str, ACLBindingRule] = Index(
            lambda key, rule: (rule.auth_method.lower(),)
        )
        self.binding_rules: Table[str, ACLBindingRule] = Table(
            "acl-binding-rules",
            journal,
            indexes=(self.binding_rules_by_auth_method,),
            touches=_watch_keys("acl-binding-rules"),
        )

    def all(self) -> tuple[Table[str, Any], ...]:
        """Every table."""
        return (self.tokens, self.policies, self.roles, self.binding_rules, self.auth_methods)

    def global_tokens(self) -> list[ACLToken]:
        """The tokens that are not local; see L{GLOBAL_TOKENS}."""
        return [token for token in self.tokens.rows.values() if not token.local]

    def global_token(self, accessor: str) -> ACLToken | None:
        """The token with an accessor ID, unless it is local."""
        secrets = self.tokens_by_accessor.keys(digits(accessor))
        token = self.tokens.rows[secrets[0]] if secrets else None
        return None if token is None or token.local else token

    def link_targets(self) -> tuple[dict[str, ACLPolicy], dict[str, ACLRole]]:
        """Copies of the rows of policies and of roles, only to look up the names of links; see L{LINKED_NAMES}."""
        return self.policies.rows.copy(), self.roles.rows.copy()


def _watch_keys(name: str) -> Callable[[str, object, object], tuple[Key, ...]]:
    touched = (table(name),)
    return lambda key, before, after: touched


def _linked_watch_keys(name: str, *links: Index[str, Any]) -> Callable[[str, Any, Any], Iterator[Key]]:
    """For policies or roles. @param links: the indexes of those who link to them."""

    def touches(key: str, before: ACLPolicy | ACLRole | None, after: ACLPolicy | ACLRole | None) -> Iterator[Key]:
        yield table(name)
        if (before is None or after is None or before.name != after.name) and any(key in index for index in links):
            yield LINKED_NAMES

    return touches


def _token_watch_keys(secret: str, before: ACLToken | None, after: ACLToken | None) -> Iterator[Key]:
    yield table("acl-tokens")
    if before is not None:  # nobody can wait for a token that does not exist
        yield acl_token_key(before.accessor_id)
    if (before is not None and not before.local) or (after is not None and not after.local):
        yield GLOBAL_TOKENS


def _link_ids(links: Iterable[ACLLink] | None) -> tuple[str, ...]:
    return tuple(dict.fromkeys([digits(link.id) for link in links or ()]))


def _service_names(secret: str, token: ACLToken) -> tuple[str, ...]:
    """The service names of a token, from both kinds of identities."""
    names = [identity.service_name.lower() for identity in token.service_identities or ()]
    for policy in token.templated_policies or ():
        if policy.template_name == SERVICE_TEMPLATE and policy.template_variables is not None:
            names.append(policy.template_variables.name.lower())
    return tuple(dict.fromkeys(filter(None, names)))
