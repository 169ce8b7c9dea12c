"""
The request and the response of C{/v1/txconsul/acl/explain}: what rules, a token or a role permit.

The body has C{Rules}, the text of a policy, or a C{Token} with policies and roles by C{ID}, or with identities::

    {"Token": {"ServiceIdentities": [{"ServiceName": "web"}]}}

It may have 1,000 links and identities, and 1,048,576 characters of rules. The response has the first 2,000 permissions
in the datacenter C{?dc}, and the default policy of the agent that was asked.

The body of C{/v1/txconsul/acl/authorize-any} is a list of up to 64 questions. The response repeats each with C{Allow}::

    [{"Resource": "key", "Access": "write", "Segment": "shop/"}]
"""

from __future__ import annotations

from txconsul.records.acl.objects import ACLToken
from txconsul.records.base import Record
from txconsul.records.query import ReadRequest


class ExplainRequest(ReadRequest, frozen=True):
    """
    Rules or links that need not be saved.

    @ivar rules: the text of a policy.
    @ivar token: only its links by ID, its identities and its templated policies count. A role has the same fields.
    """

    rules: str = ""
    token: ACLToken = ACLToken()


class Permission(Record, frozen=True):
    """
    One rule, after those of all policies were merged.

    @ivar resource: such as C{key}, C{operator} or C{intention}.
    @ivar match: C{exact} or C{prefix}; empty for a resource without names.
    @ivar access: C{deny}, C{read}, C{list} or C{write}.
    @ivar implied_by: the resource whose rule applies, if this one has none of its own.
    @ivar sources: the policies and identities that have this rule.
    """

    resource: str = ""
    match: str = ""
    name: str = ""
    access: str = ""
    implied_by: str = ""
    sources: tuple[str, ...] = ()


class Explanation(Record, frozen=True):
    """
    What is permitted in one datacenter.

    @ivar omitted: the number of further permissions, beyond the limit of a response.
    @ivar default_policy: C{allow} or C{deny}, where no rule applies.
    @ivar problems: why rules are not valid. Then there are no permissions.
    @ivar warnings: parts that have no effect.
    """

    permissions: tuple[Permission, ...] = ()
    omitted: int = 0
    default_policy: str = ""
    problems: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
