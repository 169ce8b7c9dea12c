"""
Feature gates: the switches of a datacenter for experimental features of Consul 2.1.

Source: Consul 2.1's documentation of feature gates, and of C{/v1/operator/features}.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.records.base import Record, Uint
from txconsul.records.query import ReadRequest, WriteRequest

#: The reasons of gates whose setting changes nothing here.
ALWAYS_ENABLED, NOT_IMPLEMENTED = "always-enabled", "not-implemented"


class GateDefinition(NamedTuple):
    """@ivar is_implemented: txconsul has the feature. It is then always on."""

    description: str
    is_implemented: bool = False


#: By name, in the order of lists.
GATES = {
    "api-gateway-upstream-routing": GateDefinition("API gateways apply the routers of their services", True),
    "consul-ai": GateDefinition("Gateways for AI agents"),
    "localized-dns": GateDefinition("Sidecar proxies answer DNS queries"),
    "peering-multiport-upstreams": GateDefinition("Named ports of a cluster peer's services"),
}


class FeatureGate(Record, frozen=True):
    """
    The state of one gate.

    @ivar source: of C{desired_enabled}: C{registry-default}, C{bootstrap} or C{operator}.
    @ivar policy_index: the index of the last change of any gate, for C{?cas}.
    """

    before_minimum_version: str = ""
    default_enabled: bool = False
    description: str = ""
    desired_enabled: bool = False
    effective_enabled: bool = False
    eligible: bool = False
    min_version: str = ""
    name: str = ""
    owner: str = ""
    policy_index: Uint = 0
    reason: str = ""
    source: str = ""
    stage: str = ""
    status_index: Uint = 0


class FeatureGateQueryRequest(ReadRequest, frozen=True):
    """@ivar name: empty for all gates."""

    name: str = ""


class FeatureGateSetRequest(WriteRequest, frozen=True):
    """@ivar expected_policy_index: write only if this is the present one; 0 for any."""

    enabled: bool = False
    expected_policy_index: Uint = 0
    name: str = ""


class FeatureGateSetBody(Record, frozen=True):
    """The body of the HTTP request."""

    enabled: bool | None = None


class FeatureGateSetResponse(Record, frozen=True):
    """@ivar applied: False if the policy index was not the expected one."""

    applied: bool = False
    feature: FeatureGate = FeatureGate()
