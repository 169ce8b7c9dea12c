"""
The checks of an auth method that need no server, and are the same for each type.

Source: Consul's documentation of the ACL HTTP API; errors as its clients know them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import to_builtins

from txconsul.acl.name_validation import is_auth_method
from txconsul.api.methods.acl.token_preparation import TTL_MIN
from txconsul.errors import BadRequest, InvalidRequest, invalid_as
from txconsul.language.duration import MILLISECOND, SECOND, format_duration
from txconsul.records.acl.objects import ACLAuthMethod
from txconsul.records.base import Record
from txconsul.records.weak_decode import read_config

INVALID = "Invalid Auth Method"


def check_method_name(name: str) -> None:
    """
    Validate the name of an auth method.

    @raise InvalidRequest: the name is not valid for an auth method.
    """
    if not name:
        raise InvalidRequest(f"{INVALID}: no Name is set")
    if not is_auth_method(name):
        raise InvalidRequest(f"{INVALID}: invalid Name. Only alphanumeric characters, '-' and '_' are allowed")


def check_token_settings(method: ACLAuthMethod, *, is_secondary: bool) -> None:
    """
    Validate an auth method's settings for its tokens.

    @raise InvalidRequest: the lifetime or the locality of the method's tokens is not valid in its datacenter.
    """
    ttl = method.max_token_ttl
    if ttl and ttl < TTL_MIN:
        raise InvalidRequest(f"MaxTokenTTL {format_duration(ttl)} cannot be less than {format_duration(TTL_MIN)}")
    if method.token_locality not in ("", "local", "global"):
        raise InvalidRequest(f"{INVALID}: TokenLocality should be one of 'local' or 'global'")
    if method.token_locality == "global" and is_secondary:
        raise InvalidRequest(f"{INVALID}: TokenLocality 'global' can only be used in the primary datacenter")


def format_token_name(method: ACLAuthMethod, variables: Mapping[str, str]) -> str:
    """Fill in the method's C{TokenNameFormat} with the variables of a login."""
    from txconsul.language.query_template import interpolate  # loaded by servers at their start

    own = {"auth_method_type": method.type, "auth_method_name": method.name}
    return interpolate(method.token_name_format, {**variables, **own})


def check_token_name_format(method: ACLAuthMethod, variables: Iterable[str]) -> None:
    """
    Validate the format of the names of an auth method's tokens.

    @raise InvalidRequest: C{TokenNameFormat} cannot be filled in with the variables of the method's logins.
    """
    with invalid_as(f"{INVALID}: invalid TokenNameFormat"):
        format_token_name(method, dict.fromkeys(variables, "fake"))


class _Leeways(Record, frozen=True):
    clock_skew_leeway: int = 0
    expiration_leeway: int = 0
    not_before_leeway: int = 0


def check_leeways(method: ACLAuthMethod) -> None:
    """
    Validate the leeways of an auth method.

    @raise BadRequest: a leeway is so small that it must be meant in seconds.
    """
    leeways = read_config(_Leeways, method.config).settings
    for field, value in to_builtins(leeways).items():
        if 0 < value < MILLISECOND:
            converted = f"{value} seconds are {value * SECOND}"
            raise BadRequest(f"AuthMethod decoding failed: {field} is a number of nanoseconds: {converted}")
