"""
Auth methods and binding rules, which determine the tokens that users get when they log in.

Source: Consul's documentation of auth methods and binding rules. The error messages are Consul's.
"""

from __future__ import annotations

import contextlib

from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import (
    ACLAuthMethod,
    ACLAuthMethodBatchDeleteRequest,
    ACLAuthMethodBatchSetRequest,
    ACLBindingRule,
    ACLBindingRuleBatchDeleteRequest,
    ACLBindingRuleBatchSetRequest,
)
from txconsul.state.acl.tokens import ACLTokens
from txconsul.state.db.uuid_keys import uuid_key
from txconsul.state.schema.tables import Tables


class ACLLogins:
    """Reads and writes auth methods and binding rules."""

    def __init__(self, tables: Tables, tokens: ACLTokens) -> None:
        self._tables = tables
        self._acl = tables.acl
        self._tokens = tokens

    # ---- reading ----

    def method(self, name: str) -> tuple[int, ACLAuthMethod | None]:
        """@return: C{(index, auth method)}."""
        return self._tables.index("acl-auth-methods") or 1, self._acl.auth_methods.rows.get(name.lower())

    def methods(self) -> tuple[int, list[ACLAuthMethod]]:
        """@return: C{(index, auth methods)}, sorted by name."""
        return self._tables.index("acl-auth-methods") or 1, [
            row for _, row in sorted(self._acl.auth_methods.rows.items())
        ]

    def rule(self, id: str) -> tuple[int, ACLBindingRule | None]:
        """
        @return: C{(index, binding rule)}.
        @raise InvalidRequest: the id is not a UUID.
        """
        row = self._acl.binding_rules.rows.get(uuid_key(id, "failed acl binding rule lookup"))
        return self._tables.index("acl-binding-rules") or 1, row

    def rules(self, method: str = "") -> tuple[int, list[ACLBindingRule]]:
        """
        @param method: the auth method of the rules; empty for all.
        @return: C{(index, binding rules)}, sorted by id.
        """
        rows = self._acl.binding_rules.rows
        keys = self._acl.binding_rules_by_auth_method.keys(method.lower()) if method else rows
        return self._tables.index("acl-binding-rules") or 1, [rows[key] for key in sorted(keys)]

    # ---- writing ----

    def set_methods(self, index: int, request: ACLAuthMethodBatchSetRequest) -> tuple[ACLAuthMethod, ...]:
        """
        Write auth methods.

        @return: the stored auth methods.
        @raise InvalidRequest: one has no name or no type; the command is rolled back.
        """
        methods = []
        for method in request.auth_methods or ():
            if not method.name:
                raise InvalidRequest("Missing ACL Auth Method Name")
            if not method.type:
                raise InvalidRequest("Missing ACL Auth Method Type")
            methods.append(self._tables.write(index, self._acl.auth_methods, method.name.lower(), method))
        return tuple(methods)

    def delete_methods(self, index: int, request: ACLAuthMethodBatchDeleteRequest) -> None:
        """Delete auth methods with their binding rules and tokens. Unknown ones are ignored."""
        for name in request.auth_method_names or ():
            method = self._acl.auth_methods.rows.get(name.lower())
            if method is None:
                continue
            for key in self._acl.binding_rules_by_auth_method.keys(name.lower()):
                self._remove_rule(index, key)
            # An auth method with the same name in the primary datacenter may have created the other tokens.
            self._tokens.delete_from(index, name, local=method.token_locality != "global")
            self._acl.auth_methods.remove(name.lower())
            self._tables.raise_index(index, "acl-auth-methods")

    def set_rules(self, index: int, request: ACLBindingRuleBatchSetRequest) -> tuple[ACLBindingRule, ...]:
        """
        Write binding rules.

        @return: the stored binding rules.
        @raise InvalidRequest: one is refused; the command is rolled back.
        """
        rules = []
        for rule in request.binding_rules or ():
            if not rule.id:
                raise InvalidRequest("Missing ACL Binding Rule ID")
            if not rule.auth_method:
                raise InvalidRequest("Missing ACL Binding Rule Auth Method")
            key = uuid_key(rule.id, "failed acl binding rule lookup")
            if rule.auth_method.lower() not in self._acl.auth_methods.rows:
                raise InvalidRequest("failed inserting acl binding rule: auth method not found")
            rules.append(self._tables.write(index, self._acl.binding_rules, key, rule))
        return tuple(rules)

    def delete_rules(self, index: int, request: ACLBindingRuleBatchDeleteRequest) -> None:
        """Delete binding rules. Unknown and invalid ids are ignored."""
        for id in request.binding_rule_ids or ():
            with contextlib.suppress(InvalidRequest):
                key = uuid_key(id)
                if key in self._acl.binding_rules.rows:
                    self._remove_rule(index, key)

    def _remove_rule(self, index: int, key: str) -> None:
        self._acl.binding_rules.remove(key)
        self._tables.raise_index(index, "acl-binding-rules")
