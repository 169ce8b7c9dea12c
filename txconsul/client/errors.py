"""The errors of the client."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from txconsul.errors import TxconsulError, is_unknown_method

#: Parts of the messages of errors that only other settings or arguments can cure. Agents send status 500 for many.
_PERMANENT_REFUSALS = ("Invalid Session TTL", "Invalid Behavior", "No path to datacenter", "Scripts are disabled")
_PERMANENT_FAILURES = ("x509: ", "remote error: tls: ", "HTTP response to HTTPS client", "invalid port", "many colons")
NO_AGENT = "is not the address of an agent's HTTP API"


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
        """Whether a retry may help: not if a certificate is refused, or another kind of server responds."""
        return not any(text in str(self) for text in (*_PERMANENT_FAILURES, NO_AGENT))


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
            return not is_unknown_method(self) and not any(text in str(self) for text in _PERMANENT_REFUSALS)
        return self.status > 501 or self.status == 429


class Unsupported(Refused):
    """The agent or the servers lack a feature: they run Consul or an early release, or it is switched off."""

    @property
    def is_temporary(self) -> bool:
        """Never."""
        return False


class EventsLost(ClientError):
    """The servers do not have the events after a position. Get the present position, and read the keys again."""


class FailedOperation(NamedTuple):
    """
    Why a transaction failed.

    @ivar position: of the operation in the transaction, from 0.
    @ivar operation: the name of its method, such as C{put}.
    @ivar reason: the agent's text.
    """

    position: int
    operation: str
    key: str
    reason: str

    def __str__(self) -> str:
        return f"operation {self.position} ({self.operation} {self.key!r}): {self.reason}"


class TransactionFailed(ClientError):
    """
    No operation of a transaction was applied.

    @ivar failures: the operations that failed.
    """

    def __init__(self, failures: Sequence[FailedOperation]) -> None:
        super().__init__(f"the transaction was not applied: {'; '.join(map(str, failures))}")
        self.failures = tuple(failures)


class InvalidValue(ClientError):
    """A watched configuration does not have the expected type; the message has its name and the cause."""


class NotAcquired(ClientError):
    """The lock was not acquired in time."""


class LockConflict(ClientError):
    """
    A key is not a lock or a semaphore of the expected kind.

    @ivar consuls_text: the message of C{consul lock}.
    """

    def __init__(self, text: str, consuls_text: str) -> None:
        super().__init__(text)
        self.consuls_text = consuls_text


class LockLost(ClientError):
    """
    The lock is not held any more; the message has the cause.

    @ivar key: of the lock.
    """

    def __init__(self, key: str, cause: str) -> None:
        super().__init__(f"lock {key!r} is lost: {cause}")
        self.key = key
