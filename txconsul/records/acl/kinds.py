"""The kinds of ACL objects, by their names in the HTTP API's paths and in the history."""

from __future__ import annotations

from typing import NamedTuple

from txconsul.records.acl.objects import ACLAuthMethod, ACLBindingRule, ACLPolicy, ACLRole, ACLToken
from txconsul.records.base import Record


class ACLKindTraits(NamedTuple):
    """
    One kind of ACL objects.

    @ivar id_attribute: that of the record which identifies an object.
    @ivar secret_field: the field of its JSON that is a credential as a whole; empty if there is none.
    """

    record: type[Record]
    id_attribute: str
    secret_field: str = ""


ACL_KINDS = {
    "policy": ACLKindTraits(ACLPolicy, "id"),
    "role": ACLKindTraits(ACLRole, "id"),
    "token": ACLKindTraits(ACLToken, "accessor_id", "SecretID"),
    "auth-method": ACLKindTraits(ACLAuthMethod, "name", "Config"),
    "binding-rule": ACLKindTraits(ACLBindingRule, "id"),
}
