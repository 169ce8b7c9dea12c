"""ACL objects as the targets of C{undo}. The API has no dry run for them, so the servers' checks are repeated here."""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.cli.api_client import ApiError, StatusError
from txconsul.cli.command_call import Failed, failing
from txconsul.cli.commands.history.targets.base import States, UndoTarget
from txconsul.cli.commands.history.targets.links import LINKED_KINDS, KnownLinks, holders_of
from txconsul.cli.commands.history.undo_outcomes import NOT_UNDONE, cannot_undo
from txconsul.cli.commands.history_requests import read_later_changes
from txconsul.cli.control_characters import escaped_line
from txconsul.cli.objects.datacenter_client import DatacenterClient
from txconsul.errors import TxconsulError, is_missing_token
from txconsul.net.http_client.agent_settings import denies_by_default
from txconsul.records.acl.builtin_policies import ANONYMOUS, BUILTIN_POLICIES
from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule
from txconsul.records.codec.apipath import api_path
from txconsul.records.codec.json import from_json
from txconsul.records.history import DELETED_LINKS, Content
from txconsul.records.secure.cluster import DNS_POLICY_ID, REPLICATION_POLICY_ID
lazy from txconsul.acl.ignored_restrictions import ignored_restrictions
lazy from txconsul.acl.rules import read_rules
lazy from txconsul.cli.commands.apply.kinds.login_validation import validate_login

_BUILT_IN = frozenset({ANONYMOUS, *BUILTIN_POLICIES, DNS_POLICY_ID, REPLICATION_POLICY_ID})
#: The most tokens and roles that a message names.
_NAMED_MAX = 10


class _ACLTarget(UndoTarget):
    """An ACL object. Its links to deleted objects are part of it."""

    @property
    def path(self) -> str:
        return api_path(f"/v1/acl/{self.kind}", self.id)

    def comparable(self, state: Content) -> Content:
        names = state.keys() & {*DELETED_LINKS, *DELETED_LINKS.values()}
        return state | {name: sorted(link["ID"] for link in state[name]) for name in names}

    def check(self, wanted: Content | None) -> Iterable[str]:
        if wanted is None and self.id in _BUILT_IN:
            raise cannot_undo(f"the built-in {self.kind} cannot be deleted")
        return ()

    def write(self, wanted: Content | None) -> bool:
        if wanted is None:
            return self._check_and_set("DELETE")
        body, params = dict(wanted), {} if self.stored else {"undelete": "true"}
        for name, deleted in DELETED_LINKS.items():
            if deleted in body:
                body[name], params["undelete"] = [*body.get(name, ()), *body.pop(deleted)], "true"
        return self._check_and_set("PUT", body, **params)

    def _check_and_set(self, method: str, body: Content | None = None, /, **params: str) -> bool:
        response = self.datacenter.request(method, self.path, body, (200, 409), cas=str(self.modify_index), **params)
        response.read()
        return response.status == 200

    def _read_at_primary(self) -> Content | None:
        """Read a global object. A former primary datacenter still has its changes, but only a copy of the object."""
        fields: Content | None = DatacenterClient(self.client, self.client.other_primary()).read(self.path)
        return fields


class _LinkHolder(_ACLTarget):
    """A token or a role."""

    def states(self) -> States:
        """Return the states with all links. The history tells which may be hidden, and a list's filter which are."""
        before, after, present = super().states()
        contents = [before, after, *(one["After"] for one in read_later_changes(self.client, self.row, content="true"))]
        for field, kind in LINKED_KINDS.items():
            links = KnownLinks(self.datacenter, field, contents, present)
            hidden = [id for id in links.deleted if present and self._has_link(kind, id)]
            before, after, present = links.as_of_now(before), links.as_of_now(after), links.as_of_now(present, hidden)
        return before, after, present

    def _has_link(self, kind: str, id: str) -> bool:
        holders = holders_of(self.datacenter, self.kind, kind, id)
        return any(holder.get("AccessorID", holder.get("ID")) == self.id for holder in holders)


class _LinkedTarget(_ACLTarget):
    """A policy or a role."""

    def read(self) -> Content | None:
        return self._read_at_primary()

    def check(self, wanted: Content | None) -> Iterable[str]:
        super().check(wanted)
        if wanted is None:
            self._require_unused()
            return [f"Logins lose it: {rule}" for rule in self._binding_rules()]
        if not self.stored or self.stored["Name"] != wanted["Name"]:
            self._require_free_name(wanted["Name"])
        holders = [] if self.stored else self._holders()
        return [f"These still link to it, and get it back: {_in_words(holders)}"] if holders else []

    def _require_free_name(self, name: str) -> None:
        if other := self.datacenter.read(api_path(f"/v1/acl/{self.kind}/name", name)):
            raise cannot_undo(f"the {self.kind} {other['ID']} has the name {name} now. Rename or delete that one first")

    def _require_unused(self) -> None:
        """Refuse a deletion that would change the rights of tokens. They would also lose a C{deny}."""
        command = f'"txconsul acl {self.kind} delete -id={self.id}"'
        try:
            holders = self._holders() + self._local_tokens()
        except ApiError as error:
            raise cannot_undo(
                f"it is unknown which tokens use it: {error}. To delete it anyway, run {command}"
            ) from None
        if holders:
            raise cannot_undo(
                f"the {self.kind} is in use by {escaped_line(_in_words(holders))}. Take it from these first."
                f" To delete it anyway, run {command}"
            )

    def _binding_rules(self) -> list[str]:
        """Name the rules that bind the object. They do so by its name, and may be older than it."""
        return [
            f"the binding rule {rule['ID']} of {rule['AuthMethod']} names it"
            for rule in self.datacenter.read("/v1/acl/binding-rules") or ()
            if (rule["BindType"], rule["BindName"].lower()) == (self.kind, (self.stored or {})["Name"].lower())
        ]

    def _holders(self) -> list[Content]:
        return [one for kind in ("role", "token") for one in holders_of(self.datacenter, kind, self.kind, self.id)]

    def _local_tokens(self) -> list[Content]:
        """Return the local tokens of all datacenters. Their copies of global ones may be out of date."""
        return [
            token
            for name in self.client.call("GET", "/v1/catalog/datacenters").json()
            for token in holders_of(DatacenterClient(self.client, name), "token", self.kind, self.id)
            if token["Local"]
        ]


def _in_words(holders: list[Content]) -> str:
    """Name tokens and roles, each once."""
    names = [*dict.fromkeys(map(_name_of, holders))]
    return ", ".join(names[:_NAMED_MAX]) + (f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else "")


def _name_of(holder: Content) -> str:
    if "AccessorID" not in holder:
        return f"role {holder['Name']}"
    name = holder.get("Name") or holder["Description"]
    return f"token {holder['AccessorID']}" + (f" ({name[:40]})" if name else "")


class _PolicyTarget(_LinkedTarget):
    def validate(self, wanted: Content | None) -> None:
        """Refuse rules that only Consul or an earlier release would store."""
        if wanted is None or (rules := wanted.get("Rules", "")) == (self.stored or {}).get("Rules"):
            return
        response = self.datacenter.request("GET", self.path, None, (200, 404))
        response.read()
        allows = not denies_by_default(response.headers)
        with failing(NOT_UNDONE, TxconsulError):
            for restriction in ignored_restrictions(rules, read_rules(rules), default=allows):
                raise Failed(f"a restriction would be ignored: {restriction}")


class _RoleTarget(_LinkHolder, _LinkedTarget):
    """A role has links, and tokens link to it."""


class _TokenTarget(_LinkHolder):
    def read(self) -> Content | None:
        try:
            is_local = (self.row["After"] or self.row["Before"] or {}).get("Local")
            return super().read() if is_local else self._read_at_primary()
        except StatusError as error:
            if is_missing_token(error):
                return None
            raise

    def check(self, wanted: Content | None) -> Iterable[str]:
        super().check(wanted)
        if wanted is None and self._own_accessor() == self.id:
            raise cannot_undo("a token cannot delete itself. Use another token")
        if wanted is None and self.row["Author"]["Type"] == "leader":
            raise cannot_undo(
                "the cluster has made this token for itself or for an agent. To delete it anyway, run"
                f' "txconsul acl token delete -accessor-id={self.id}"'
            )
        return ()

    def _own_accessor(self) -> str:
        """Return the accessor ID of the caller's token; empty if the datacenter has no copy of it yet."""
        response = self.datacenter.request("GET", "/v1/acl/token/self", None, (200, 403, 404))
        if response.status != 200:
            response.read()
            return ""
        return str(response.fields()["AccessorID"])


class _AuthMethodTarget(_ACLTarget):
    def validate(self, wanted: Content | None) -> None:
        if wanted:
            _validate_login(wanted, [])


class _BindingRuleTarget(_ACLTarget):
    def check(self, wanted: Content | None) -> Iterable[str]:
        if wanted and self._method(wanted) is None:
            raise cannot_undo(f"the auth method {wanted['AuthMethod']} is deleted. Create it again first")
        return ()

    def validate(self, wanted: Content | None) -> None:
        if wanted and (method := self._method(wanted)):
            _validate_login(method, [wanted])

    def _method(self, rule: Content) -> Content | None:
        method: Content | None = self.datacenter.read(api_path("/v1/acl/auth-method", rule["AuthMethod"]))
        return method


def _validate_login(method: Content, rules: list[Content]) -> None:
    """Refuse what needs a claim that the method's C{Config} no longer maps."""
    with failing(NOT_UNDONE, TxconsulError):
        records = [from_json(ACLBindingRule, rule) for rule in rules]
        validate_login(from_json(ACLAuthMethod, method), records, warn=lambda warning: None)


ACL_TARGETS: dict[str, type[UndoTarget]] = {
    "policy": _PolicyTarget,
    "role": _RoleTarget,
    "token": _TokenTarget,
    "auth-method": _AuthMethodTarget,
    "binding-rule": _BindingRuleTarget,
}
