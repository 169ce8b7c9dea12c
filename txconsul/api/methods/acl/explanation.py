"""ACL: what rules, a token or a role permit. Consul has no such method; it works with Consul's servers, too."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from txconsul.acl.rule_explanation import RuleSource, explain, sources_of
from txconsul.api.methods.acl.objects import read_policies, read_roles
from txconsul.api.methods.acl.redirects import require_acls
from txconsul.api.methods.acl.validation import merge_service_identities
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, call_method, server
from txconsul.errors import BadRequest
from txconsul.records.acl.explanation import ExplainRequest, Explanation
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole
from txconsul.records.acl.requests import ACLPolicyBatchGetRequest, ACLRoleBatchGetRequest
from txconsul.records.query import Context
from txconsul.state.db.uuid_keys import digits

#: The most characters of all rules together.
CHARACTERS_MAX = 1024 * 1024
#: The most policies, roles, identities and templated policies in a request.
LINKS_MAX = 1000


@server("ACL.Explain", ExplainRequest, Rule.AGENT, redirect=require_acls)
async def explain_permissions(server: DoorContext, request: ExplainRequest, authorizer: Authorizer) -> Explanation:
    """Explain what the request's rules permit, merged with the policies, roles and identities of its token."""
    authorizer.require("read", "acl")
    token, datacenter = request.token, request.datacenter or server.status.datacenter
    links = token.policies, token.roles, token.service_identities, token.node_identities, token.templated_policies
    if sum(len(some or ()) for some in links) > LINKS_MAX:
        raise BadRequest(f"Cannot explain more than {LINKS_MAX} policies, roles and identities")
    if not all(link.id for link in (*(token.policies or ()), *(token.roles or ()))):
        raise BadRequest("Cannot explain a policy or role without its ID")
    token = replace(token, service_identities=merge_service_identities(token.service_identities or ()))  # as saved
    roles, policies = await _read_linked(server, request, Context(token=authorizer.secret))
    stored = {digits(id): id for id in (*roles, *policies)}  # a link may have another letter case

    def with_stored_ids(some: Iterable[ACLLink] | None) -> tuple[ACLLink, ...]:
        return tuple([replace(link, id=stored.get(digits(link.id), link.id)) for link in some or ()])

    token = replace(token, policies=with_stored_ids(token.policies), roles=with_stored_ids(token.roles))
    roles = {id: replace(role, policies=with_stored_ids(role.policies)) for id, role in roles.items()}
    sources = [RuleSource("", request.rules), *sources_of(token, roles, policies, datacenter)]
    if sum(len(source.rules) for source in sources) > CHARACTERS_MAX:
        raise BadRequest(f"Cannot explain rules with more than {CHARACTERS_MAX} characters")
    explanation = await server.agent.parse_in_thread(lambda: explain(sources, datacenter))
    missing = [
        f"{kind} {link.name or link.id} does not exist"
        for kind, some, found in (("policy", token.policies, policies), ("role", token.roles, roles))
        for link in some or ()
        if link.id not in found
    ]
    default_policy = "allow" if server.acl_default_allow else "deny"
    return replace(explanation, default_policy=default_policy, warnings=(*missing, *explanation.warnings))


async def _read_linked(
    server: DoorContext, request: ExplainRequest, context: Context
) -> tuple[dict[str, ACLRole], dict[str, ACLPolicy]]:
    """Return the token's roles, and its policies with those of the roles, by ID. Without links, no server is asked."""
    datacenter, options, token = request.datacenter, request.options, request.token
    roles: list[ACLRole] = []
    policies: list[ACLPolicy] = []
    if ids := tuple({link.id: None for link in token.roles or ()}):
        roles_request = ACLRoleBatchGetRequest(datacenter=datacenter, options=options, role_ids=ids)
        roles = (await call_method(server.ask, read_roles, roles_request, context)).value
    links = [*(token.policies or ()), *(link for role in roles for link in role.policies or ())]
    if ids := tuple({link.id: None for link in links}):
        policies_request = ACLPolicyBatchGetRequest(datacenter=datacenter, options=options, policy_ids=ids)
        policies = (await call_method(server.ask, read_policies, policies_request, context)).value
    return {role.id: role for role in roles}, {policy.id: policy for policy in policies}
