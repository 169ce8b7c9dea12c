"""
Convert error texts of other servers to error classes. The protocol has no error codes, so parts of the text are
compared; servers that forward a request add a prefix.

Source: docs/internals/wire/rpc.md, section 5.
"""

from __future__ import annotations

from txconsul import errors
from txconsul.api.methods.acl.check_and_set import ACLObjectChanged
from txconsul.api.methods.catalog.prepared_queries import QueryNotFound
from txconsul.api.methods.mesh.ca import SigningTooOften, StateReadOnly
from txconsul.api.methods.mesh.ca_rotation import KeyNotReplaced, RootsNotDropped
from txconsul.api.methods.mesh.intentions import IntentionNotFound
from txconsul.api.methods.secure.errors import (
    AgentNotFound,
    BadInvitationRequest,
    CannotForgetDatacenter,
    InvitationNotFound,
    NotSecured,
    RemovalRefused,
    ReplacementRefused,
    RotationRefused,
    TooManyInvitations,
)

#: The prefix that every forwarding server adds.
HOP = "rpc error making call: "
#: The prefix that a server adds if it could not send a call.
NO_CONNECTION = "rpc error getting client: "

#: Parts of error texts, and their class. The first match counts.
_ERROR_CLASSES: tuple[tuple[str, type[errors.TxconsulError]], ...] = (
    (errors.PermissionDenied.text, errors.PermissionDenied),
    ("ACL not found", errors.PermissionDenied),  # about the token itself, which has no permissions
    (errors.NoLeader.text, errors.NoLeader),
    (errors.LeadershipLost.text, errors.LeadershipLost),
    (errors.NotReadyForConsistentReads.text, errors.NotReadyForConsistentReads),
    (errors.LeaderNotTracked.text, errors.LeaderNotTracked),
    (errors.DatacenterMissing.text, errors.DatacenterMissing),
    (errors.NoPathToDatacenter.text, errors.NoPathToDatacenter),
    (errors.DatacenterUnreachable.text, errors.DatacenterUnreachable),
    (errors.NoKnownServers.text, errors.NoKnownServers),
    (errors.RetryElsewhere.text, errors.RetryElsewhere),
    (errors.RetryLater.text, errors.RetryLater),
    ("RPC rate limit exceeded", errors.TooManyRequests),
    (QueryNotFound.text, QueryNotFound),
    (IntentionNotFound.text, IntentionNotFound),
    (SigningTooOften.text, SigningTooOften),
    *((kind.text, kind) for kind in (StateReadOnly, KeyNotReplaced, RootsNotDropped)),
    ("Invalid key name", errors.BadRequest),
    (errors.EventsGone.text, errors.EventsGone),
    *((kind.text, kind) for kind in (NotSecured, BadInvitationRequest, InvitationNotFound, TooManyInvitations)),
    (CannotForgetDatacenter.text, CannotForgetDatacenter),
    *((kind.text, kind) for kind in (AgentNotFound, RemovalRefused, ReplacementRefused, RotationRefused)),
)
#: The beginnings of other errors, by their class. They count before the parts above, since they may go on with a
#: user's text.
_BEGINNINGS: dict[type[errors.TxconsulError], tuple[str, ...]] = {
    errors.BadRequest: (
        *("The first source named ", "Intentions for ", "The names match more than ", "JWT cannot be set or changed"),
        *("limit: expected ", "ttl: expected ", "ttl_of needs cas", "A search has at most ", "Missing key name"),
        *("AccessorIDs must have ", "Invalid ACL resource requested", "Invalid access level"),
        "The names of the sources that ",
        *("A rehearsal needs ", "A report of calls "),
        *("need at least one voter", "a server needs both an id and an address", "two servers with the same "),
    ),
    errors.PermissionDenied: ("invalid peering establishment secret", "the peering of this token has ended"),
    errors.TooLarge: ("Transaction contains too many operations", "a snapshot of more than "),
    errors.InvalidRequest: ("Failed to parse ACL rules: ",),
    errors.NotFound: ("The servers have no timeline",),
    errors.TokenUnchecked: (errors.TokenUnchecked.text,),
    ACLObjectChanged: (ACLObjectChanged.text,),
}

#: The errors of a lost connection between two other servers.
_LOST = ("stream closed", "session shutdown")
#: The end of the error with which a leader of Consul refuses a write while it hands over.
_TRANSFERRING = ": leadership transfer in progress"


def is_not_carried_out(message: str) -> bool:
    """Whether a server reports that it has found no leader for a request, or no connection to it."""
    return _cause(message).startswith((errors.NoLeader.text, errors.LeaderNotTracked.text, NO_CONNECTION))


def is_without_path(message: str) -> bool:
    """Whether a server reports that it cannot reach the leader, or the datacenter that a request needs."""
    texts = errors.NoPathToDatacenter.text, errors.DatacenterUnreachable.text, NO_CONNECTION
    return message.startswith(HOP) and _cause(message).startswith(texts)


def _cause(message: str) -> str:
    while message.startswith(HOP):
        message = message.removeprefix(HOP)
    return message


def error_from_message(message: str) -> errors.TxconsulError:
    """
    Return the exception for a server's error text.

    @return: an error of the class that this server would raise, with the unchanged text.
    """
    cause = _cause(message)
    if cause == errors.ACLDisabled.text:  # a longer text is that of a bootstrap in a secondary, with status 500
        return errors.ACLDisabled(message)
    for error_class, beginnings in _BEGINNINGS.items():
        if cause.startswith(beginnings):
            return error_class(message)
    for part, error_class in _ERROR_CLASSES:
        if part in message:
            return error_class(message)
    if message.endswith(f": {errors.CallLost.text}") or any(part in message for part in _LOST):
        return errors.CallLost(message)
    if message.endswith(_TRANSFERRING):
        return errors.NoLeader(message)
    return errors.InvalidRequest(message)
