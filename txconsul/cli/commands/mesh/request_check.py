"""Decides about one HTTP request for C{intention check}, with the checker of native services."""

from __future__ import annotations

import json
import os
import re
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Failed
from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.request_paths import RedirectedPath, normalized, path_of_target, without_underscores
from txconsul.client.mesh.rules import CANNOT_APPLY, HIDDEN_DOT_SEGMENT, IntentionRules
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.envoy.builders.rbac import denial_reason
from txconsul.errors import BadRequest
from txconsul.records.codec.json import from_json
from txconsul.records.config_entry.mesh import MeshConfigEntry, RequestNormalizationMeshConfig
from txconsul.records.hidden_fields import hide
from txconsul.records.history import INTENTIONS
from txconsul.records.mesh.intentions import Intention

type _Fields = Mapping[str, Any]

_HEADER = re.compile(r"(:?[^\s:=]+)\s*[:=]\s*(.*?)\s*")
_METHOD = re.compile(r"[A-Za-z-]+")
#: The trust domain and the datacenter decide nothing among the services of one cluster.
_ANYWHERE = "cluster.consul", "dc1"


class RequestVerdict(NamedTuple):
    """Whether a request is allowed, and a sentence that says what decides that."""

    is_allowed: bool
    reason: str


def parse_request(path: str, method: str, headers: Sequence[str]) -> JudgedRequest:
    """Return the request that the flags describe. @raise Failed: one of them is not valid."""
    if not _METHOD.fullmatch(method):
        raise Failed(f"Error: -method must be a method such as GET, not {method!r}")
    pairs = []
    for header in headers:
        if (match := _HEADER.fullmatch(header)) is None:
            raise Failed("Error: -header must have the form 'Name: value'")
        pairs.append((os.fsencode(match[1]).lower(), os.fsencode(match[2])))
    target, _, query = os.fsencode(path).partition(b"?")
    try:
        return JudgedRequest(method.upper().encode(), path_of_target(target), query, pairs)
    except BadRequest as error:
        raise Failed(f"Error: -path must be a path such as /v1/items, but {error}") from None


def decide_request(
    client: APIClient,
    datacenter: str,
    source: str,
    intentions: Sequence[_Fields],
    matching: Sequence[_Fields],
    request: JudgedRequest,
) -> RequestVerdict:
    """
    Decide about a request as the destination's sidecar does.

    @param datacenter: that of the destination; empty for the agent's own.
    @param intentions: all of the destination, by precedence; C{matching}: those that also match the source.
    @raise Failed: the agent refuses a read, or only Envoy or an agent of another datacenter can decide.
    """
    rules = _normalization(client)
    try:
        headers = without_underscores([*request.headers], rules.headers_with_underscores_action)
        request = request._replace(path=normalized(request.path, rules), headers=headers)
    except BadRequest as error:
        return RequestVerdict(False, f"The sidecar refuses the request, because {error}.")
    except RedirectedPath as redirect:
        return RequestVerdict(False, f"The sidecar redirects the request to {os.fsdecode(redirect.args[0])}.")
    check = _Check(ServiceID(*_ANYWHERE, source), request, not rules.insecure_disable_path_normalization)
    if check.denial(intentions, default_allow=True) == HIDDEN_DOT_SEGMENT:
        return RequestVerdict(False, f"The sidecar refuses the request, because {HIDDEN_DOT_SEGMENT}.")
    if not matching:
        return _by_default(client, datacenter, "No intention matches")
    first, *later = matching
    if problem := denial_reason(from_json(Intention, first)):
        return RequestVerdict(False, f"The intention {_pair(first)} denies everything: {problem}.")
    unmatched = f"No permission of {_pair(first)} matches"
    verdict = check.by_intention(_with_valid_jwt(first))
    if verdict is None and check.verdict([_with_valid_jwt(first), *later]) is False:
        verdict = RequestVerdict(False, f"{unmatched}, so the intention {_pair(later[0])} decides.")
    verdict = verdict or _by_default(client, datacenter, unmatched)
    if verdict.is_allowed and check.verdict([_without_jwt(first)]) is False:
        raise Failed(f"Error: {_pair(first)} allows the request only with a valid JWT, which only Envoy can check")
    return verdict


class _Check(NamedTuple):
    """One request of one caller."""

    caller: ServiceID
    request: JudgedRequest
    is_normalized: bool

    def denial(self, intentions: Sequence[_Fields], *, default_allow: bool) -> str:
        """Return why the request is denied; empty if it is not."""
        rules = IntentionRules("", intentions, default_allow)
        denial = rules.request_denial(self.caller, self.request, is_normalized=self.is_normalized)
        if denial.startswith(CANNOT_APPLY):
            raise Failed(f"Error: only Envoy can check the request: {denial}")
        return denial

    def verdict(self, intentions: Sequence[_Fields]) -> bool | None:
        """Return whether intentions allow the request; None if that depends on the default policy."""
        verdicts = {not self.denial(intentions, default_allow=default) for default in (True, False)}
        return verdicts.pop() if len(verdicts) == 1 else None

    def by_intention(self, intention: _Fields) -> RequestVerdict | None:
        """Return the verdict of one intention; None if it has permissions, and none of them decides."""
        is_allowed, permissions = self.verdict([intention]), intention["Permissions"]
        if is_allowed is None:
            return None
        if not permissions:
            return RequestVerdict(is_allowed, f"The intention {_pair(intention)} decides.")

        def decides(last: int) -> bool:
            return self.verdict([{**intention, "Permissions": permissions[: last + 1]}]) is not None

        position = bisect_left(range(len(permissions)), True, key=decides)
        text = json.dumps(hide(INTENTIONS, permissions[position]), ensure_ascii=False)
        return RequestVerdict(is_allowed, f"Permission {position + 1} of {_pair(intention)} decides: {text}")


def _pair(intention: _Fields) -> str:
    return f"{intention['SourceName']} => {intention['DestinationName']}"


def _needs_jwt(owner: _Fields) -> bool:
    return bool((owner.get("JWT") or {}).get("Providers"))


def _with_valid_jwt(intention: _Fields) -> _Fields:
    """Return an intention as it acts on a request that has every JWT that it requires."""
    permissions = [{key: one[key] for key in one if key != "JWT"} for one in intention.get("Permissions") or ()]
    return {**intention, "JWT": None, "Permissions": permissions}


def _without_jwt(intention: _Fields) -> _Fields:
    """Return an intention as it acts on a request without a JWT."""
    if _needs_jwt(intention):
        return {**intention, "JWT": None, "Action": "deny", "Permissions": []}
    permissions = [{**one, "Action": "deny"} if _needs_jwt(one) else one for one in intention.get("Permissions") or ()]
    return _with_valid_jwt({**intention, "Permissions": permissions})


def _normalization(client: APIClient) -> RequestNormalizationMeshConfig:
    response = client.call(
        "GET", "/v1/config/mesh/mesh", allowed=(200, 404), error_prefix="Error reading the mesh entry"
    )
    entry = from_json(MeshConfigEntry, response.fields() if response.status == 200 else None)
    return entry.request_normalization or RequestNormalizationMeshConfig()


def _by_default(client: APIClient, datacenter: str, cause: str) -> RequestVerdict:
    """Return the verdict of the agent's default policy. @raise Failed: the agent is of another datacenter."""
    # The nearest datacenter is the agent's own.
    if datacenter and datacenter != client.call("GET", "/v1/catalog/datacenters", {"dc": ""}).json()[0]:
        raise Failed(f"Error: {cause}, so the default policy of {datacenter} decides. Ask an agent there")
    response = client.call("GET", "/v1/agent/self", allowed=(200, 403), error_prefix="Error reading the default policy")
    policy, reason = response.headers.get("x-consul-default-acl-policy"), f"{cause}, so the default policy decides."
    if response.status == 200:
        policy = (response.fields().get("DebugConfig") or {}).get("DefaultIntentionPolicy") or policy
    else:
        reason += " This assumes that default_intention_policy is not set. To read it, the token needs agent:read."
    return RequestVerdict(policy == "allow", reason)
