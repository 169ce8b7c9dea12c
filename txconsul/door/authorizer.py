"""
What a token permits. Every method gets an authorizer, checks it before it acts, and filters its response by it.

The checks are those of Consul's rules, C{authorizer.require("write", "key", key)}; L{txconsul.acl.authorizer} has
the list.
"""

from __future__ import annotations

import typing
from collections.abc import Callable
from functools import cache, partial
from itertools import filterfalse
from typing import Any

from msgspec import Struct
from twisted.internet.defer import Deferred

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.basics.prefixes import common_prefix
from txconsul.errors import UNKNOWN_ACCESSOR, PermissionDenied, TokenUnchecked, Unavailable
from txconsul.language.go.quote import quote
from txconsul.records.acl.builtin_policies import ANONYMOUS, ANONYMOUS_SECRET
from txconsul.state.history.authors import NOBODY, ChangeAuthor, token_author

_WRITE_PREFIX = "write-prefix"
#: With more rules for keys, a search through the rules takes longer than the checks of the keys of one step.
_KEY_RULES_MAX = 300
#: With at least so many names and at most so many rules, a test of their common prefix is quicker than one of each.
_MANY_NAMES = 50
_FEW_RULES = 30


class Authorizer(Struct, eq=False, gc=False):
    """
    Permits everything. L{TokenAuthorizer} has the permissions of one token.

    @ivar accessor: the accessor ID of the token; empty for none. C{description}, C{name}, C{auth_method}: its own.
    @ivar secret: the token itself, for requests to other servers.
    @ivar reads_all: whether everything but ACLs may be read, so that no row needs a check.
    @ivar reads_catalog: whether all nodes and services may be read.
    @ivar default: whether something is allowed that no rule matches.
    @ivar decision: the same object for all tokens with the same permissions; None if everything is allowed.
    @ivar key_lists: whether listing keys needs a permission of its own (C{acl.enable_key_list_policy}).
    @ivar filtered: whether rows were left out of the response.
    @ivar reports_filtered: whether the response says so. For the anonymous token it does only by L{for_agent}.
    @ivar is_unchecked: the token has no permissions only because the primary datacenter cannot be asked about it.
    """

    accessor: str = ""
    decision: PolicyAuthorizer | None = None
    secret: str = ""
    description: str = ""
    key_lists: bool = False
    default: bool = True
    reads_all: bool = True
    reads_catalog: bool = True
    filtered: bool = False
    reports_filtered: bool = False
    is_unchecked: bool = False
    name: str = ""
    auth_method: str = ""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.accessor}>"  # without the secret

    @property
    def author(self) -> ChangeAuthor:
        """The author of the token's changes."""
        return token_author(self.accessor, self.name or self.description, self.auth_method) if self.accessor else NOBODY

    @property
    def hidden(self) -> bool:
        """Whether the response reports that ACLs filtered its rows."""
        return self.filtered and self.reports_filtered

    def may(self, verb: str, resource: str, name: str | bytes = "") -> bool:
        """Whether the token has a permission. See L{txconsul.acl.authorizer.PolicyAuthorizer.may}."""
        return True

    def require(self, verb: str, resource: str, name: str | bytes = "") -> None:
        """@raise PermissionDenied: the token lacks this permission."""

    def require_new_name(self, resource: str, name: str) -> None:
        """
        Check a name that the token may write, and that a request adds. Lookups ignore letter case, so they would take
        C{DB} for C{db}.

        @raise PermissionDenied: a rule forbids writing it in another letter case.
        """

    def require_write_to(self, purpose: str, resource: str) -> None:
        """
        Require a write permission that only some requests need. The refusal says what it is needed for.

        @param purpose: follows the words "It is needed to".
        """
        try:
            self.require("write", resource)
        except PermissionDenied as error:
            raise PermissionDenied(f"{error}. It is needed to {purpose}") from None

    def reads_every(self, resource: str) -> bool:
        """Whether the token may read every resource of a type that has names."""
        return self.decision is None or resource in self.decision.readable_types

    def unreadable(self, resource: str, names: set[str]) -> set[str]:
        """Return those of some names that the token may not read."""
        return set()

    def reads_keys(self, prefix: bytes) -> bool:
        """Whether the token may certainly read every key with a prefix. Otherwise each key must be checked."""
        return self.reads_all

    def filter_readable[R](self, rows: list[R], visible: Callable[[Authorizer, R], bool]) -> list[R]:
        """
        Return the rows that the token may read, and set C{filtered} if some are left out.

        @param visible: decides for one row; see L{txconsul.api.methods.acl.filters}.
        """
        if self.reads_all:
            return rows
        readable = visible.select(self, rows) if type(visible) is ByNames else [r for r in rows if visible(self, r)]
        if len(readable) != len(rows):
            self.filtered = True
        return readable

    def for_response(self) -> Authorizer:
        """An authorizer with the same permissions and its own C{filtered} flag, for one response."""
        return self

    def for_agent(self) -> Authorizer:
        """
        The same permissions for a request of another agent. That agent is told of filtered rows also if it presents the
        anonymous token's secret, which may stand for a local token. It decides whether its caller learns of them.
        """
        return self

    def for_imported(self) -> Authorizer:
        """The permissions for services that a cluster peer exports; rules do not name these."""
        return self

    def require_key_list(self, prefix: bytes) -> None:
        """Require the C{list} permission for a key prefix, if C{acl.enable_key_list_policy} is set."""


#: The authorizer of all requests while ACLs are disabled.
ALLOW_ALL = Authorizer()


class ByNames[R](Struct, frozen=True):
    """
    Lets a token see a row if it may read each name in it. In a list, equal names are checked once.

    @ivar names: for each type of resource, the function that returns its name in a row.
    @ivar optional: the type of resource whose name is empty in the rows that have none.
    @ivar parts: these return the parts of a row that have the names. A row that lacks one is never visible.
    """

    names: dict[str, Callable[[R], str]]
    optional: str = ""
    parts: tuple[Callable[[R], Any], ...] = ()

    def __call__(self, authorizer: Authorizer, row: R) -> bool:
        """Return whether the token may read one row."""
        for part in self.parts:
            if not part(row):
                return False
        for resource, name_of in self.names.items():
            name = name_of(row)
            if (name or resource != self.optional) and not authorizer.may("read", resource, name):
                return False
        return True

    def select(self, authorizer: Authorizer, rows: list[R]) -> list[R]:
        """Return the rows that the token may read."""
        for part in self.parts:
            rows = [*filter(part, rows)]
        for resource, name_of in self.names.items():
            names = {*map(name_of, rows)}
            if resource == self.optional:
                names.discard("")
            if hidden := authorizer.unreadable(resource, names):
                rows = [row for row in rows if name_of(row) not in hidden]
        return rows


class TokenAuthorizer(Authorizer):
    """
    The permissions of one token. It is a Struct because responses need copies; see L{for_response}.

    @ivar may: the method of C{decision} itself, since it is called for each row of a response.
    """

    decision: PolicyAuthorizer = PolicyAuthorizer((), default=False)
    may: Callable[..., bool] = decision.may

    def __post_init__(self) -> None:
        self.reports_filtered = self.secret not in ("", ANONYMOUS_SECRET)
        self.may = self.decision.may
        self.default = self.decision.default
        self.reads_all = self.decision.reads_all
        self.reads_catalog = self.reads_every("node") and self.reads_every("service")

    def require(self, verb: str, resource: str, name: str | bytes = "") -> None:
        if not self.decision.may(verb, resource, name):
            raise self.refusal(verb, resource, name)

    def require_new_name(self, resource: str, name: str) -> None:
        may_differ = self.decision.has_capitals or name != name.lower()
        if may_differ and (rule := self.decision.rule_in_other_case(resource, name)):
            refusal = str(self.refusal("write", resource, name)).removesuffix(".")
            raise PermissionDenied(
                f"{refusal}. Lookups ignore letter case, so the rule {rule} also applies to this new name."
                f" To allow it, add a rule for {quote(name)}"
            )

    def unreadable(self, resource: str, names: set[str]) -> set[str]:
        decision = self.decision
        if resource in decision.readable_types:
            return set()
        # Neighbours in a sorted list often share a prefix that decides for all of them. Testing it visits each rule.
        if len(names) >= _MANY_NAMES and sum(map(len, decision.names_with_rules(resource))) <= _FEW_RULES:
            prefix = common_prefix(names)
            if decision.may_every("read", resource, prefix):
                return set()
            if not decision.may_some("read", resource, prefix):
                return names
        return {*filterfalse(partial(decision.may, "read", resource), names)}

    def reads_keys(self, prefix: bytes) -> bool:
        if self.reads_every("key"):
            return True
        try:
            name = prefix.decode()
        except UnicodeDecodeError:  # it may end within a character of a rule
            return False
        exact, prefixes = self.decision.names_with_rules("key")
        return len(exact) + len(prefixes) <= _KEY_RULES_MAX and self.decision.may_every("read", "key", name)

    def for_response(self) -> Authorizer:
        if self.reads_all:
            return self
        copy: Authorizer = self.__copy__()  # type: ignore[attr-defined]  # of Struct, and much faster than copy.copy
        copy.filtered = False
        return copy

    def for_agent(self) -> Authorizer:
        if self.secret != ANONYMOUS_SECRET:
            return self
        copy: Authorizer = self.__copy__()  # type: ignore[attr-defined]
        copy.reports_filtered = True
        return copy

    def for_imported(self) -> Authorizer:
        """
        See L{Authorizer}. A token that may write any service here sees all imported ones, since that service may use
        them. Others need the permission to read all nodes and services.
        """
        resources = [kind for kind in ("node", "service") if self.decision.writes_service or self.reads_every(kind)]
        decision = _read_only_decision(*resources)
        imported = TokenAuthorizer(self.accessor, decision, secret=self.secret, is_unchecked=self.is_unchecked)
        imported.reports_filtered = self.reports_filtered
        return imported

    def require_key_list(self, prefix: bytes) -> None:
        if self.key_lists:
            self.require("list", "key", prefix)

    def refusal(self, verb: str, resource: str, name: str | bytes) -> PermissionDenied:
        """Return the error for a permission that this token lacks, with Consul's text."""
        anonymous = self.accessor == ANONYMOUS
        subject = "anonymous token" if anonymous else f"token with AccessorID '{self.accessor}'"
        access = "write" if verb == _WRITE_PREFIX else verb
        on = f' on "{_to_string(name)}"' if name else ""
        hint = ". The anonymous token is used implicitly when a request does not specify a token." if anonymous else ""
        if self.is_unchecked:
            hint = f": {TokenUnchecked.text}"
        elif self.accessor == UNKNOWN_ACCESSOR:
            hint = ". No server could check the token, so acl.down_policy applies."
        return PermissionDenied(f"Permission denied: {subject} lacks permission '{resource}:{access}'{on}{hint}")


@cache
def _read_only_decision(*resources: str) -> PolicyAuthorizer:
    """The permission to read everything of these resource types, and nothing else."""
    return PolicyAuthorizer(
        (read_rules("".join([f'{resource}_prefix "" {{ policy = "read" }} ' for resource in resources])),),
        default=False,
    )


def _to_string(name: str | bytes) -> str:
    return name.decode("utf-8", "surrogateescape") if isinstance(name, bytes) else name


def recovery_authorizer(node: str, token: str) -> TokenAuthorizer:
    """The permissions of the recovery token: write to the agent of a node, and read all nodes."""
    rules = f'agent {quote(node)} {{ policy = "write" }} node_prefix "" {{ policy = "read" }}'
    return TokenAuthorizer(
        f"agent-recovery:{node}", PolicyAuthorizer((read_rules(rules),), default=False), secret=token
    )


class TokenUnresolved(Unavailable):
    """
    The permissions of a token are being requested from servers.

    @ivar known: fires when they are known, or fails as the request for them.
    """

    def __init__(self, known: Deferred[None]) -> None:
        super().__init__("It is not known yet what the token may do")
        self.known = known


class TokenResolver(typing.Protocol):
    """Finds the permissions of tokens."""

    def authorizer(self, token: str) -> Authorizer:
        """
        The permissions of a token.

        @param token: its secret; empty for none.
        @raise PermissionDenied: there is no such token.
        @raise TokenUnresolved: call this again when the permissions are known.
        """

    def accessor_of(self, token: str) -> str | None:
        """
        The accessor ID of a token, without any request to a server.

        @return: empty if the token is not valid; None if only another server can tell.
        """

    def recover_with(self, token: str) -> None:
        """Set the recovery token, which may control this agent even if no server can be reached; empty for none."""
