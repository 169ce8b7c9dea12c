"""The errors of the client."""

from __future__ import annotations

from txconsul.errors import TxconsulError


class ClientError(TxconsulError):
    """The base of all errors of the client."""


class Unreachable(ClientError):
    """There is no connection to the agent, or no response. The agent may have carried out the request all the same."""


class Refused(ClientError):
    """
    The agent refused a request.

    @ivar status: of the HTTP response.
    """

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status

    @property
    def is_temporary(self) -> bool:
        """Whether a retry may help, as without a leader."""
        return self.status >= 500 or self.status == 429


class InvalidValue(ClientError):
    """A watched configuration does not have the expected type; the message has its name and the cause."""


class NotAcquired(ClientError):
    """The lock was not acquired in time."""


class LockLost(ClientError):
    """
    The lock is not held any more; the message has the cause.

    @ivar key: of the lock.
    """

    def __init__(self, key: str, cause: str) -> None:
        super().__init__(f"lock {key!r} is lost: {cause}")
        self.key = key


def is_temporary(error: ClientError) -> bool:
    """Whether a retry may help."""
    return isinstance(error, Unreachable) or (isinstance(error, Refused) and error.is_temporary)
