"""
Load balancing between the instances of a service.

Source: Consul's documentation of service resolvers; Consul's type LoadBalancer.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import DURATION_INPUT, OMIT_JSON, Duration, Record, Uint

_BY_HASH = ("ring_hash", "maglev")
_POLICIES = ("", "random", "round_robin", "least_request", *_BY_HASH)
_HASHED = ("", "header", "cookie", "query_parameter")


class CookieConfig(Record, frozen=True):
    """A cookie that the proxy sets for clients without one: until the session ends, or for C{ttl} nanoseconds."""

    path: Annotated[str, OMIT_JSON] = ""
    session: Annotated[bool, OMIT_JSON] = False
    ttl: Annotated[Duration, OMIT_JSON, DURATION_INPUT] = 0


class HashPolicy(Record, frozen=True):
    """What to hash: a field of the request, or the source address. C{terminal} ends the list if this one was found."""

    cookie_config: Annotated[CookieConfig | None, OMIT_JSON] = None
    field: Annotated[str, OMIT_JSON] = ""
    field_value: Annotated[str, OMIT_JSON] = ""
    source_ip: Annotated[bool, OMIT_JSON] = False
    terminal: Annotated[bool, OMIT_JSON] = False


class LeastRequestConfig(Record, frozen=True):
    """The number of random instances from which the least busy one is chosen."""

    choice_count: Annotated[Uint, OMIT_JSON] = 0


class RingHashConfig(Record, frozen=True):
    """The size of the hash ring."""

    maximum_ring_size: Annotated[Uint, OMIT_JSON] = 0
    minimum_ring_size: Annotated[Uint, OMIT_JSON] = 0


class LoadBalancer(Record, frozen=True):
    """The policy, with Envoy's name, and the settings of some policies."""

    hash_policies: Annotated[tuple[HashPolicy, ...] | None, OMIT_JSON] = None
    least_request_config: Annotated[LeastRequestConfig | None, OMIT_JSON] = None
    policy: Annotated[str, OMIT_JSON] = ""
    ring_hash_config: Annotated[RingHashConfig | None, OMIT_JSON] = None

    @property
    def is_by_hash(self) -> bool:
        """Whether equal requests go to the same instance."""
        return self.policy in _BY_HASH


def check_balancer(balancer: LoadBalancer) -> None:
    """Validate the settings of a load balancer. @raise InvalidRequest: with the first problem."""
    policy = balancer.policy
    if policy not in _POLICIES:
        raise InvalidRequest(f"Bad LoadBalancer policy: {quote(policy)} is not supported")
    for name, settings, required_policy in (
        ("RingHashConfig", balancer.ring_hash_config, "ring_hash"),
        ("LeastRequestConfig", balancer.least_request_config, "least_request"),
    ):
        if settings is not None and policy != required_policy:
            raise InvalidRequest(
                f"Bad LoadBalancer configuration. {name} specified for incompatible load balancing policy"
                f" {quote(policy)}"
            )
    if balancer.hash_policies and policy not in _BY_HASH:
        raise InvalidRequest(
            f"Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: {quote(policy)}"
        )
    for at, hash_policy in enumerate(balancer.hash_policies or ()):
        problem = _hash_policy_problem(hash_policy)
        if problem:
            raise InvalidRequest(f"Bad LoadBalancer HashPolicy[{at}]: {problem}")


def _hash_policy_problem(hash_policy: HashPolicy) -> str:
    field = quote(hash_policy.field)
    if hash_policy.field not in _HASHED:
        return f"{field} is not a supported field"
    if hash_policy.source_ip and hash_policy.field:
        return f"A single hash policy cannot hash both a source address and a {field}"
    if hash_policy.source_ip and hash_policy.field_value:
        return "A FieldValue cannot be specified when hashing SourceIP"
    if hash_policy.field and not hash_policy.field_value:
        return f"Field {field} was specified without a FieldValue"
    if hash_policy.field_value and not hash_policy.field:
        return "FieldValue requires a Field to apply to"
    cookie = hash_policy.cookie_config
    if cookie is not None and hash_policy.field != "cookie":
        return f"cookie_config provided for {field}"
    if cookie is not None and cookie.session and cookie.ttl:
        return "a session cookie cannot have an associated TTL"
    return ""
