"""The errors of the methods of secured clusters. Other agents recognize them by their texts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.errors import BadRequest, Conflict, NotFound, TooManyRequests

if TYPE_CHECKING:
    from txconsul.door.secure_parts import SecureAccess


class NotSecured(BadRequest):
    """A method for secured clusters was called in a cluster that is not secured."""

    text = "this needs a cluster whose first server was started with -secure"


class BadInvitationRequest(BadRequest):
    """The requested invitation cannot be created. The message ends with the cause."""

    text = "Invalid invitation request"


class InvitationNotFound(NotFound):
    """
    No invitation has the given ID. The message does not quote the ID, since a user may have passed the invitation's
    secret text by mistake.
    """

    text = 'Invitation not found: "txconsul invite list" shows the IDs'


class TooManyInvitations(TooManyRequests):
    """No invitation can be created, because too many usable invitations exist. The message ends with the limit."""

    text = "Too many invitations"


class CannotForgetDatacenter(BadRequest):
    """A request to stop trusting a datacenter is refused. The message ends with the cause."""

    text = "Cannot forget the datacenter"


class AgentNotFound(NotFound):
    """No admitted agent has the given name. The message ends with the datacenter and the name."""

    text = "There is no such agent"


class RemovalRefused(Conflict):
    """A server cannot be removed from the cluster now. The message ends with the cause."""

    text = "The server cannot be removed"


class RotationRefused(Conflict):
    """The root certificate of the datacenter's agents cannot be replaced now. The message ends with the cause."""

    text = "The authority cannot be rotated"


class ReplacementRefused(Conflict):
    """The cluster's secrets cannot be replaced now, and nothing was changed. The message ends with the causes."""

    text = "The secrets cannot be replaced"


def require_secured(secure: SecureAccess | None) -> SecureAccess:
    """
    Return C{secure}, a server's access to the management of its secured cluster, after checking that it is not None.

    @raise NotSecured: C{secure} is None, because the cluster is not secured.
    """
    if secure is None:
        raise NotSecured()
    return secure
