"""
Convert error texts of other servers to error classes. The protocol has no error codes, so parts of the text are
compared; servers that forward a request add a prefix.

Source: docs/internals/wire/rpc.md, section 5.
"""

from __future__ import annotations

from txconsul.endpoints.catalog.prepared_queries import QueryNotFound
from txconsul.endpoints.mesh.ca import SigningTooOften, StateReadOnly
from txconsul.endpoints.mesh.intentions import IntentionNotFound
from txconsul.errors import (
    BadRequest,
    CallLost,
    DatacenterUnreachable,
    EventsGone,
    InvalidRequest,
    LeaderNotTracked,
    LeadershipLost,
    NoKnownServers,
    NoLeader,
    NoPathToDatacenter,
    NotReadyForConsistentReads,
    PermissionDenied,
    RetryElsewhere,
    RetryLater,
    TooManyRequests,
    TxconsulError,
)

#: The prefix that every forwarding server adds.
HOP = "rpc error making call: "

#: Parts of error texts, and their class. The first match counts.
_ERROR_CLASSES: tuple[tuple[str, type[TxconsulError]], ...] = (
    (PermissionDenied.text, PermissionDenied),
    ("ACL not found", PermissionDenied),  # about the token itself, which has no permissions
    (NoLeader.text, NoLeader),
    (LeadershipLost.text, LeadershipLost),
    (NotReadyForConsistentReads.text, NotReadyForConsistentReads),
    (LeaderNotTracked.text, LeaderNotTracked),
    (NoPathToDatacenter.text, NoPathToDatacenter),
    (DatacenterUnreachable.text, DatacenterUnreachable),
    (NoKnownServers.text, NoKnownServers),
    (RetryElsewhere.text, RetryElsewhere),
    (RetryLater.text, RetryLater),
    ("RPC rate limit exceeded", TooManyRequests),
    (QueryNotFound.text, QueryNotFound),
    (IntentionNotFound.text, IntentionNotFound),
    (SigningTooOften.text, SigningTooOften),
    (StateReadOnly.text, StateReadOnly),
    ("Invalid key name", BadRequest),
    (EventsGone.text, EventsGone),
)


#: The errors of a lost connection between two other servers.
_LOST = ("stream closed", "session shutdown")


def refusal(message: str) -> TxconsulError:
    """
    Return the exception for a server's error text.

    @return: an error of the class that this server would raise, with the unchanged text.
    """
    for part, error_class in _ERROR_CLASSES:
        if part in message:
            return error_class(message)
    if message.endswith(f": {CallLost.text}") or any(part in message for part in _LOST):
        return CallLost(message)
    return InvalidRequest(message)
