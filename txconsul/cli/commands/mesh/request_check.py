"""Decides about one HTTP request for C{intention check}, with the checker of native services."""

from __future__ import annotations

import json
import os
import re
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Failed
from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.request_paths import RedirectedPath, normalized, path_of_target, without_underscores
from txconsul.client.mesh.rules import CANNOT_APPLY, HIDDEN_DOT_SEGMENT, PATTERN_ERRORS, IntentionRules
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.rbac.policies import denial_reason, judging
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
    """
    Whether a sidecar allows a request, and a sentence that says what decides that.

    @ivar difference: a sentence if a Python service without a sidecar decides otherwise.
    """

    is_allowed: bool
    reason: str
    difference: str = ""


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
    is_normalized = not rules.insecure_disable_path_normalization
    if is_normalized and IntentionRules("", intentions, None).hides_dot_segment(request):
        return RequestVerdict(False, f"The sidecar refuses the request, because {HIDDEN_DOT_SEGMENT}.")
    check = _Check(client, datacenter, ServiceID(*_ANYWHERE, source), request)
    verdict = check.by_intentions(matching)
    return verdict._replace(difference=check.python_denial(matching)) if verdict.is_allowed else verdict


class _DefaultPolicy(NamedTuple):
    """@ivar assumption: sentences to append to a reason, if the policy could not be read fully."""

    allows: bool
    assumption: str = ""


@dataclass
class _Check:
    """One request of one caller. @ivar datacenter: see L{decide_request}."""

    client: APIClient
    datacenter: str
    caller: ServiceID
    request: JudgedRequest

    @cached_property
    def _default(self) -> _DefaultPolicy | None:
        return _default_policy(self.client, self.datacenter)

    def by_intentions(self, matching: Sequence[_Fields]) -> RequestVerdict:
        """Return the verdict of the caller's intentions, or else of the default policy."""
        passed: list[_Fields] = []
        verdict = None
        records = [from_json(Intention, intention) for intention in matching]
        for intention in matching[: len(judging(records, default_allows=True))]:
            if (verdict := self._by_intention(intention)) is not None:
                break
            passed.append(intention)
            if self._default and not self._default.allows:  # it is read only if the first intention does not decide
                break
        judges = passed if verdict is None else matching[: len(passed) + 1]
        cause = f"No permission of {' or '.join(map(_pair, passed))} matches" if passed else "No intention matches"
        if verdict is None or passed:
            verdict = self._by_default(cause, verdict)
        for intention in judges if verdict.is_allowed else ():
            if not self._allows([intention], default_allow=True):
                raise Failed(
                    f"Error: {_pair(intention)} allows the request only with a valid JWT, which only Envoy can check"
                )
        return verdict

    def python_denial(self, matching: Sequence[_Fields]) -> str:
        """Return a sentence if a Python service denies a request that a sidecar allows."""

        def denial(default_allow: bool) -> str:
            rules = IntentionRules("", matching, default_allow)
            return rules.request_denial(self.caller, self.request, is_normalized=False)

        if not matching or not (denial(True) or denial(False)):
            return ""
        reason = denial(self._default.allows) if self._default else denial(False) or denial(True)
        verb = "denies" if self._default else "may deny"
        return reason and f"A Python service without a sidecar {verb} the request, because {reason}."

    def _by_default(self, cause: str, later: RequestVerdict | None) -> RequestVerdict:
        """
        Return the verdict about a request that the caller's first intention does not decide.

        @param later: that of a later intention, which counts if the default policy allows.
        @raise Failed: it depends on the default policy of another datacenter.
        """
        if later is not None and not later.is_allowed:
            return RequestVerdict(False, f"{cause}. {later.reason}")
        if self._default is None:
            raise Failed(f"Error: {cause}, so the default policy of {self.datacenter} decides. Ask an agent there")
        allows, assumption = self._default
        reason = f"{cause}, so the default policy decides." if later is None else f"{cause}. {later.reason}"
        return RequestVerdict(allows, reason + assumption)

    def _by_intention(self, intention: _Fields) -> RequestVerdict | None:
        """Return the verdict of one intention, given valid JWTs; None if it has permissions, and none decides."""
        if problem := denial_reason(from_json(Intention, intention)):
            return RequestVerdict(False, f"The intention {_pair(intention)} denies everything: {problem}.")
        intention = _with_valid_jwt(intention)
        is_allowed, permissions = self._verdict(intention), intention["Permissions"]
        if is_allowed is None:
            return None
        if not permissions:
            return RequestVerdict(is_allowed, f"The intention {_pair(intention)} decides.")

        def decides(last: int) -> bool:
            return self._verdict({**intention, "Permissions": permissions[: last + 1]}) is not None

        position = bisect_left(range(len(permissions)), True, key=decides)
        text = json.dumps(hide(INTENTIONS, permissions[position]), ensure_ascii=False)
        return RequestVerdict(is_allowed, f"Permission {position + 1} of {_pair(intention)} decides: {text}")

    def _verdict(self, intention: _Fields) -> bool | None:
        """Return whether an intention alone allows the request; None if that depends on the default policy."""
        verdicts = {self._allows([intention], default_allow=default) for default in (True, False)}
        return verdicts.pop() if len(verdicts) == 1 else None

    def _allows(self, intentions: Sequence[_Fields], *, default_allow: bool) -> bool:
        """Return whether a sidecar allows the request without a JWT."""
        try:
            return IntentionRules("", intentions, default_allow).sidecar_allows(self.caller, self.request)
        except PATTERN_ERRORS as error:
            raise Failed(f"Error: only Envoy can check the request: {CANNOT_APPLY}: {error}") from None


def _pair(intention: _Fields) -> str:
    return f"{intention['SourceName']} => {intention['DestinationName']}"


def _with_valid_jwt(intention: _Fields) -> _Fields:
    """Return an intention as it acts on a request that has every JWT that it requires."""
    permissions = [{key: one[key] for key in one if key != "JWT"} for one in intention.get("Permissions") or ()]
    return {**intention, "JWT": None, "Permissions": permissions}


def _normalization(client: APIClient) -> RequestNormalizationMeshConfig:
    response = client.call(
        "GET", "/v1/config/mesh/mesh", allowed=(200, 404), error_prefix="Error reading the mesh entry"
    )
    entry = from_json(MeshConfigEntry, response.fields() if response.status == 200 else None)
    return entry.request_normalization or RequestNormalizationMeshConfig()


def _default_policy(client: APIClient, datacenter: str) -> _DefaultPolicy | None:
    """Return the agent's default policy; None if the agent is of another datacenter."""
    # The nearest datacenter is the agent's own.
    if datacenter and datacenter != client.call("GET", "/v1/catalog/datacenters", {"dc": ""}).json()[0]:
        return None
    response = client.call("GET", "/v1/agent/self", allowed=(200, 403), error_prefix="Error reading the default policy")
    policy = response.headers.get("x-consul-default-acl-policy")
    if response.status == 403:
        assumption = " This assumes that default_intention_policy is not set. To read it, the token needs agent:read."
        return _DefaultPolicy(policy == "allow", assumption)
    configured = (response.fields().get("DebugConfig") or {}).get("DefaultIntentionPolicy")
    return _DefaultPolicy((configured or policy) == "allow")
