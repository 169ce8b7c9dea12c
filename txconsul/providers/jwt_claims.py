"""
The claims of a JWT: validation of its times, issuer and audience, and their mapping.

Source: RFC 7519; RFC 6901 (JSON pointers); Consul's documentation of the JWT auth method. Errors are in the words that
Consul's clients see.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from sys import float_info

from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.quote import quote

#: Seconds between a missing time claim and one that is present.
LEEWAY = 150
#: Allowed difference between clocks, in seconds.
SKEW = 60
#: The same for C{nbf} in tokens of OpenID providers.
_OIDC_SKEW = 300
#: Issuers with a second name: Google omits the scheme in some tokens.
_ISSUER_ALIASES = {"https://accounts.google.com": "accounts.google.com"}
_NUMBER = re.compile(r"[0-9]{1,18}(\.[0-9]+)?")


# ---- validation ----


def _leeway(configured: int, default: int) -> float:
    """
    Return a leeway setting in seconds.

    @param configured: in ns; 0 means the default, a negative number none.
    """
    return configured / SECOND if configured > 0 else 0 if configured < 0 else default


def _time_claim(claims: Mapping[str, object], name: str) -> float:
    value = claims.get(name)
    if value is None:
        return 0
    if isinstance(value, bool) or not isinstance(value, int | float) or not abs(value) <= float_info.max:
        raise InvalidRequest("failed to unmarshal claims: expected number value to unmarshal NumericDate")
    return value


def check_times(claims: Mapping[str, object], now: float, *, expiration: int, not_before: int, skew: int) -> None:
    """
    Validate the time claims.

    @param now: seconds since 1970.
    @param expiration: leeway in ns for a token without C{exp}.
    @param not_before: leeway in ns for a token without C{nbf}.
    @param skew: allowed difference between clocks, in ns.
    @raise InvalidRequest: the token is not valid now.
    """
    issued, ends, starts = [_time_claim(claims, name) for name in ("iat", "exp", "nbf")]
    if not issued and not ends and not starts:
        raise InvalidRequest("no issue time, notbefore, or expiration time encoded in token")
    ends = ends or max(issued, starts) + _leeway(expiration, LEEWAY)
    starts = starts or issued or ends - _leeway(not_before, LEEWAY)
    allowed_skew = _leeway(skew, SKEW)
    failed = "error validating claims: go-jose/go-jose/jwt: validation failed, token"
    if now + allowed_skew < starts:
        raise InvalidRequest(f"{failed} not valid yet (nbf)")
    if now - allowed_skew > ends:
        raise InvalidRequest(f"{failed} is expired (exp)")
    if now + allowed_skew < issued:
        raise InvalidRequest(f"{failed} issued in the future (iat)")


def _unquoted(value: object) -> object:
    """Return a time that is written as text as a number, which Consul accepts of OpenID providers."""
    return float(value) if isinstance(value, str) and _NUMBER.fullmatch(value) else value


def check_oidc_times(claims: Mapping[str, object], now: float) -> None:
    """
    Validate the times of an OpenID token: C{exp} is required and has no leeway; C{nbf} has some minutes of it.

    @raise InvalidRequest: the token is not valid now.
    """
    times = {name: _unquoted(claims.get(name)) for name in ("exp", "nbf")}
    ends, starts = _time_claim(times, "exp"), _time_claim(times, "nbf")
    if ends < now:
        raise InvalidRequest(f"error validating signature: oidc: token is expired (exp: {ends:g}, now: {now:.0f})")
    if starts > now + _OIDC_SKEW:
        raise InvalidRequest(
            f"error validating signature: oidc: current time {now:.0f} before the nbf time: {starts:g}"
        )


def check_issuer(claims: Mapping[str, object], issuer: str) -> None:
    """@raise InvalidRequest: the token has another issuer, or none."""
    if claims.get("iss") not in (issuer, _ISSUER_ALIASES.get(issuer, issuer)):
        raise InvalidRequest(
            "error validating claims: go-jose/go-jose/jwt: validation failed, invalid issuer claim (iss)"
        )


def check_audience(claims: Mapping[str, object], bound: tuple[str, ...], *, strict: bool) -> None:
    """
    Validate the audience.

    @param bound: the accepted audiences.
    @param strict: if C{bound} is empty, refuse tokens that have an audience.
    @raise InvalidRequest: the audience does not match.
    """
    claim = claims.get("aud")
    audiences = claim if isinstance(claim, list) else [] if claim in (None, "") else [claim]
    if not bound:
        if strict and audiences:
            raise InvalidRequest("error validating claims: audience claim found in JWT but no audiences are bound")
    elif not any(audience in audiences for audience in bound):
        raise InvalidRequest("error validating claims: aud claim does not match any bound audience")


# ---- mapping ----


def _claim(claims: Mapping[str, object], name: str) -> object:
    """Look up a claim by its name or, if that starts with a slash, by a JSON pointer; None if it is missing."""
    if not name.startswith("/"):
        return claims.get(name)
    value: object = claims
    for part in name[1:].split("/"):
        part = part.replace("~1", "/").replace("~0", "~")
        if isinstance(value, Mapping):
            value = value.get(part)
        elif isinstance(value, list) and part.isascii() and part.isdigit() and int(part) < len(value):
            value = value[int(part)]
        else:
            return None
    return value


def _as_string(value: object) -> str | None:
    """A scalar as a string; numbers without their fraction."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | float):
        return str(int(value))
    return value if isinstance(value, str) else None


def map_claims(claims: Mapping[str, object], mappings: Mapping[str, str]) -> dict[str, str]:
    """
    Return the claims with a single value, by the names to which they are mapped.

    @raise InvalidRequest: a claim is not a scalar.
    """
    mapped = {}
    for source, target in mappings.items():
        value = _claim(claims, source)
        if value is not None:
            string = _as_string(value)
            if string is None:
                raise InvalidRequest(f"error converting claim '{source}' to string from unknown type")
            mapped[target] = string
    return mapped


def map_list_claims(claims: Mapping[str, object], mappings: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    """
    Return the claims with lists, by the names to which they are mapped. A single value counts as a list.

    @raise InvalidRequest: a claim is not a list of scalars.
    """
    mapped = {}
    for source, target in mappings.items():
        value = _claim(claims, source)
        if value is None:
            continue
        strings = [_as_string(item) for item in (value if isinstance(value, list) else [value])]
        if None in strings:
            raise InvalidRequest(f"{quote(source)} list claim could not be converted to string list")
        mapped[target] = tuple([string for string in strings if string])
    return mapped


class ClaimMapper:
    """
    The C{ClaimMappings} and C{ListClaimMappings} of an auth method.

    @ivar fields: see L{IAuthMethod<txconsul.interfaces.IAuthMethod>}; likewise C{variables}.
    @raise InvalidRequest: several claims are mapped to one name.
    """

    def __init__(self, single: Mapping[str, str], lists: Mapping[str, str]) -> None:
        for field, mappings in (("ClaimMappings", single), ("ListClaimMappings", lists)):
            targets = list(mappings.values())
            duplicate = next((target for target in targets if targets.count(target) > 1), None)
            if duplicate is not None:
                raise InvalidRequest(f"{field} contains multiple mappings for key {quote(duplicate)}")
        self._single, self._lists = single, lists
        self.fields = {"value": dict[str, str], "list": dict[str, list[str]]}
        self.variables = [f"value.{name}" for name in single.values()]

    def values(self, claims: Mapping[str, object]) -> dict[str, object]:
        """The value of each field. @raise InvalidRequest: a claim has the wrong type."""
        return {"value": map_claims(claims, self._single), "list": map_list_claims(claims, self._lists)}
