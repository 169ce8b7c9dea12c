"""The verified caller of a request, for applications that run by C{txconsul connect uvicorn}."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

__all__ = ["MeshCaller", "UnverifiedCaller", "caller_of"]

#: Of the caller in a scope or an environment. No header can have this name there.
KEY = "txconsul.caller"


class MeshCaller(NamedTuple):
    """The service that has sent a request, as its certificate names it."""

    service: str
    datacenter: str


class UnverifiedCaller(LookupError):
    """A request has not come by a connection that C{txconsul connect uvicorn} has verified."""


def caller_of(request: Mapping[str, Any]) -> MeshCaller:
    """
    Return the caller of a request.

    @param request: its ASGI scope, or its WSGI environment.
    @raise UnverifiedCaller: the application runs in another way. No header changes that.
    """
    caller = request.get(KEY)
    if not isinstance(caller, MeshCaller):
        raise UnverifiedCaller("this request has no verified caller: run the application by txconsul connect uvicorn")
    return caller
