"""The errors of the client."""

from __future__ import annotations

from txconsul.errors import TxconsulError

#: Parts of the messages of errors that only other settings or arguments can cure. Agents send status 500 for many.
_PERMANENT_REFUSALS = ("Invalid Session TTL", "Invalid Behavior", "No path to datacenter", "can't find method")
_PERMANENT_FAILURES = ("x509: ", "remote error: tls: ", "HTTP response to HTTPS client", "invalid port", "many colons")


class ClientError(TxconsulError):
    """The base of all errors of the client. They can be pickled, whatever arguments their classes take."""

    @property
    def is_temporary(self) -> bool:
        """Whether a retry may help."""
        return False

    def __reduce__(self) -> tuple[object, ...]:
        return _restore, (type(self), self.args), vars(self)


def _restore(kind: type[ClientError], args: tuple[object, ...]) -> ClientError:
    return kind.__new__(kind, *args)


class Unreachable(ClientError):
    """
    There is no connection to the agent, or no response.

    @ivar was_sent: if so, the agent may have carried out the request all the same.
    """

    def __init__(self, text: str | None = None, was_sent: bool = True) -> None:
        super().__init__(text)
        self.was_sent = was_sent

    @property
    def is_temporary(self) -> bool:
        """Whether a retry may help: not if a certificate is refused."""
        return not any(text in str(self) for text in _PERMANENT_FAILURES)


class Closed(Unreachable):
    """The client was closed while an operation waited."""

    @property
    def is_temporary(self) -> bool:
        """Never."""
        return False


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
        if self.status == 500:
            return not any(text in str(self) for text in _PERMANENT_REFUSALS)
        return self.status > 501 or self.status == 429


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
