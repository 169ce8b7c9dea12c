"""What a server tells an auth method."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from txconsul.interfaces import INetwork


@dataclass(frozen=True, kw_only=True)
class AuthMethodContext:
    """
    The argument C{context} of L{IAuthMethodFactory.method<txconsul.interfaces.IAuthMethodFactory.method>}. Later
    releases may add attributes.

    @ivar name: of the auth method.
    @ivar network: with its clock.
    @ivar now: returns the time of day, in seconds since 1970.
    @ivar environment: the agent's environment variables, such as C{HTTPS_PROXY}.
    """

    name: str
    network: INetwork
    now: Callable[[], float]
    environment: Mapping[str, str] = field(repr=False)
