"""
Valid names of policies, roles, auth methods and identities.

Source: Consul's documentation of the ACL HTTP API, with its error messages.
"""

from __future__ import annotations

import re

from txconsul.errors import InvalidRequest

_POLICY_CHARACTERS_MAX = 128
_IDENTITY_CHARACTERS_MAX = 256
_POLICY = re.compile(r"[A-Za-z0-9\-_]+/?[A-Za-z0-9\-_]*")
_ROLE = re.compile(r"[A-Za-z0-9\-_]{1,256}")
_AUTH_METHOD = re.compile(r"[A-Za-z0-9\-_]{1,128}")
_IDENTITY = re.compile(r"[a-z0-9]([a-z0-9\-_]*[a-z0-9])?")
#: The prefix of policies that exist in every cluster.
_BUILTIN = "builtin/"


def check_policy_name(name: str) -> None:
    """@raise InvalidRequest: the name is not valid for a policy."""
    prefix = "Invalid Policy: invalid Name."
    if not 1 <= len(name.encode("utf-8", "surrogateescape")) <= _POLICY_CHARACTERS_MAX:
        raise InvalidRequest(f"{prefix} Length must be greater than 0 and less than {_POLICY_CHARACTERS_MAX}")
    if name.startswith(("/", _BUILTIN)):
        raise InvalidRequest(f"{prefix} Names cannot be prefixed with '/' or '{_BUILTIN}'")
    if not _POLICY.fullmatch(name):
        raise InvalidRequest(f"{prefix} Only alphanumeric characters, a single '/', '-' and '_' are allowed")


def is_policy(name: str) -> bool:
    """Return whether a policy may have this name."""
    try:
        check_policy_name(name)
    except InvalidRequest:
        return False
    return True


def is_role(name: str) -> bool:
    """Return whether a role may have this name."""
    return _ROLE.fullmatch(name) is not None


def is_auth_method(name: str) -> bool:
    """Return whether an auth method may have this name."""
    return _AUTH_METHOD.fullmatch(name) is not None


def is_identity(name: str) -> bool:
    """Return whether a service or node identity may have this name."""
    return len(name) <= _IDENTITY_CHARACTERS_MAX and _IDENTITY.fullmatch(name) is not None
