"""The errors of the methods of secured clusters. Other agents recognize them by their texts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.errors import BadRequest, Conflict, NotFound, TooManyRequests

if TYPE_CHECKING:
    from txconsul.door.server_context import SecureAccess


class NotSecured(BadRequest):
    """The method is only for secured clusters."""

    text = "this needs a cluster whose first server was started with -secure"


class BadInvitationRequest(BadRequest):
    """No such invitation can be created. The cause follows the text."""

    text = "Invalid invitation request"


class InvitationNotFound(NotFound):
    """The ID is not quoted, since a user may have given the secret line instead."""

    text = 'Invitation not found: "txconsul invite list" shows the IDs'


class TooManyInvitations(TooManyRequests):
    """The cause follows the text."""

    text = "Too many invitations"


class CannotForgetDatacenter(BadRequest):
    """The cause follows the text."""

    text = "Cannot forget the datacenter"


class AgentNotFound(NotFound):
    """The datacenter and the name follow the text."""

    text = "There is no such agent"


class RemovalRefused(Conflict):
    """The cause follows the text."""

    text = "The server cannot be removed"


class RotationRefused(Conflict):
    """The cause follows the text."""

    text = "The authority cannot be rotated"


def require_secured(secure: SecureAccess | None) -> SecureAccess:
    """@raise NotSecured: the server's C{secure} is None."""
    if secure is None:
        raise NotSecured()
    return secure
