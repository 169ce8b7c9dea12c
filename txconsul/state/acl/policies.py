"""
ACL policies and roles.

Source: Consul's documentation of the ACL system and its HTTP API. The error messages are Consul's.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES
from txconsul.records.acl.objects import (
    ACLPolicy,
    ACLPolicyBatchDeleteRequest,
    ACLPolicyBatchSetRequest,
    ACLRole,
    ACLRoleBatchDeleteRequest,
    ACLRoleBatchSetRequest,
)
from txconsul.state.acl.links import check_identities, refresh_links, resolve_links, with_template_ids
from txconsul.state.db.uuid_keys import uuid_key
from txconsul.state.schema.tables import Tables


class ACLPolicies:
    """Reads and writes policies and roles. Names are case-insensitive."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._acl = tables.acl

    # ---- reading ----

    def policy(self, id: str) -> tuple[int, ACLPolicy | None]:
        """
        @return: C{(index, policy)}.
        @raise InvalidRequest: the id is not a UUID.
        """
        policy = self._acl.policies.rows.get(uuid_key(id, "failed acl policy lookup"))
        return self._tables.index("acl-policies") or 1, policy

    def policy_by_name(self, name: str) -> tuple[int, ACLPolicy | None]:
        """@return: C{(index, policy)}."""
        keys = self._acl.policies_by_name.keys(name.lower())
        return self._tables.index("acl-policies") or 1, self._acl.policies.rows[keys[0]] if keys else None

    def policies(self) -> tuple[int, list[ACLPolicy]]:
        """@return: C{(index, policies)}, sorted by name."""
        return self._tables.index("acl-policies") or 1, sorted(self._acl.policies.rows.values(), key=_name)

    def roles(self, policy: str = "") -> tuple[int, Iterator[ACLRole]]:
        """
        @param policy: the id of a linked policy; empty for all roles.
        @return: C{(index, roles)}, sorted by name. They are made as they are needed, from the present state.
        @raise InvalidRequest: the id is not a UUID.
        """
        rows = self._acl.roles.rows
        keys = self._acl.roles_by_policy.keys(uuid_key(policy, "failed acl role lookup")) if policy else rows
        roles = sorted([rows[key] for key in keys], key=_name)
        policies, _ = self._acl.link_targets()
        return self._roles_index(), (_with_names(role, policies) for role in roles)

    def role(self, id: str) -> tuple[int, ACLRole | None]:
        """
        @return: C{(index, role)}.
        @raise InvalidRequest: the id is not a UUID.
        """
        return self._role(uuid_key(id, "failed acl role lookup"))

    def role_by_name(self, name: str) -> tuple[int, ACLRole | None]:
        """@return: C{(index, role)}."""
        return self._role(next(iter(self._acl.roles_by_name.keys(name.lower())), ""))

    def _role(self, key: str) -> tuple[int, ACLRole | None]:
        role = self._acl.roles.rows.get(key)
        named_role = None if role is None else _with_names(role, self._acl.policies.rows)
        return self._roles_index(), named_role

    def _roles_index(self) -> int:
        """Roles are returned with the present names of their policies."""
        return self._tables.index("acl-roles", "acl-policies") or 1

    # ---- writing ----

    def set(self, index: int, request: ACLPolicyBatchSetRequest) -> tuple[ACLPolicy, ...]:
        """
        Write policies.

        @return: the stored policies.
        @raise InvalidRequest: one of them is refused; the command is rolled back.
        """
        rows = self._acl.policies.rows
        policies = []
        for policy in request.policies or ():
            if not policy.id:
                raise InvalidRequest("Missing ACL Policy ID")
            if not policy.name:
                raise InvalidRequest("Missing ACL Policy Name")
            key = uuid_key(policy.id)
            builtin = BUILTIN_POLICIES.get(policy.id)
            if builtin is not None and key in rows:
                end = f"the builtin {builtin.name} policy is not permitted"
                if policy.rules != builtin.rules:
                    raise InvalidRequest(f"Changing the Rules for {end}")
                if policy.datacenters:
                    raise InvalidRequest(f"Changing the Datacenters of {end}")
            namesake = self.policy_by_name(policy.name)[1]
            if namesake is not None and namesake.id != policy.id:
                raise InvalidRequest(f"A policy with name {quote(policy.name)} already exists")
            policies.append(self._tables.write(index, self._acl.policies, key, policy))
        return tuple(policies)

    def delete(self, index: int, request: ACLPolicyBatchDeleteRequest) -> None:
        """
        Delete policies. Unknown ones are ignored.

        @raise InvalidRequest: one is built in, or an id is not a UUID.
        """
        for id in request.policy_ids or ():
            key = uuid_key(id, "failed acl policy lookup")
            present = self._acl.policies.rows.get(key)
            if present is None:
                continue
            if present.id in BUILTIN_POLICIES:
                name = BUILTIN_POLICIES[present.id].name
                raise InvalidRequest(f"Deletion of the builtin {name} policy is not permitted")
            self._acl.policies.remove(key)
            self._tables.raise_index(index, "acl-policies")

    def set_roles(self, index: int, request: ACLRoleBatchSetRequest) -> tuple[ACLRole, ...]:
        """
        Write roles.

        @return: the stored roles.
        @raise InvalidRequest: one of them is refused; the command is rolled back.
        """
        policies = self._acl.policies.rows
        roles = []
        for role in request.roles or ():
            if not role.id:
                raise InvalidRequest("Missing ACL Role ID")
            if not role.name:
                raise InvalidRequest("Missing ACL Role Name")
            key = uuid_key(role.id, "failed acl role lookup")
            namesake = self.role_by_name(role.name)[1]
            if namesake is not None and namesake.id != role.id:
                raise InvalidRequest(f"A role with name {quote(role.name)} already exists")
            links, _ = resolve_links(
                "Role", role.policies, "policy", policies, allow_missing=request.allow_missing_links
            )
            check_identities("Role", role)
            role = replace(role, policies=links, templated_policies=with_template_ids(role))
            roles.append(_with_names(self._tables.write(index, self._acl.roles, key, role), self._acl.policies.rows))
        return tuple(roles)

    def delete_roles(self, index: int, request: ACLRoleBatchDeleteRequest) -> None:
        """
        Delete roles. Unknown ones are ignored.

        @raise InvalidRequest: an id is not a UUID.
        """
        for id in request.role_ids or ():
            key = uuid_key(id, "failed acl role lookup")
            if key in self._acl.roles.rows:
                self._acl.roles.remove(key)
                self._tables.raise_index(index, "acl-roles")


def _name(item: ACLPolicy | ACLRole) -> str:
    return item.name.lower()


def _with_names(role: ACLRole, all_policies: Mapping[str, ACLPolicy]) -> ACLRole:
    policies = refresh_links(role.policies, all_policies)
    return role if policies is role.policies else replace(role, policies=policies)
