"""Streams that all get the same value, and each change of it, for as long as their token is valid."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.agent.grpc_services.calls import context_of, require_token, with_status
from txconsul.basics.steps import Steps
from txconsul.door.door_context import DoorContext
from txconsul.errors import TxconsulError, Unavailable
from txconsul.net.grpc.server import ResponseSource, ServerCall
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel, in_background

#: Seconds between two checks of each stream's token. It is also checked before each message.
AUTHORIZE_SECONDS = 5.0


_log = Logger("txconsul.agent")


class Broadcast[T](ABC):
    """
    One value and its streams. The value is followed only while there is a stream.

    @ivar value: the latest one; None while it is not known.
    """

    def __init__(self, agent: DoorContext) -> None:
        self.agent = agent
        self.value: T | None = None
        self._streams: dict[_Subscriber[T], None] = {}
        self._alarm = Alarm(agent.clock, self._update_streams)
        self._updating: Deferred[None] | None = None
        self._is_outdated = False

    @abstractmethod
    def _follow(self) -> None:
        """Start to call L{publish}, now or later."""

    @abstractmethod
    def _unfollow(self) -> None:
        """Stop calling L{publish}."""

    def subscribe(self, stream: ServerCall, encode: Callable[[T], bytes]) -> ResponseSource:
        """
        Add a stream.

        @param encode: makes its message from the value.
        """
        subscriber = _Subscriber(self, stream, encode)
        self._streams[subscriber] = None
        if len(self._streams) == 1:
            self._alarm.start(AUTHORIZE_SECONDS)
            self._follow()
        subscriber.update()
        return subscriber

    def unsubscribe(self, subscriber: _Subscriber[T]) -> None:
        """Remove a stream that has ended."""
        del self._streams[subscriber]
        if not self._streams:
            self._unfollow()
            self._alarm.cancel()
            self.value = None

    def publish(self, value: T) -> None:
        """Send a value to all streams, unless it is the same as before."""
        if value != self.value:
            self.value = value
            self._update_streams()

    def fail(self, error: TxconsulError) -> None:
        """End all streams, since there is no value."""

        def steps(subscribers: list[_Subscriber[T]]) -> Steps[None]:
            for subscriber in subscribers:
                subscriber.fail(error)
                yield

        self.agent.slices.queue(steps([*self._streams]))

    def _update_streams(self) -> None:
        self._is_outdated = True
        self._alarm.start(AUTHORIZE_SECONDS)
        if self._updating is None:
            self._updating = self.agent.slices.queue(self._update_in_steps())

    def _update_in_steps(self) -> Steps[None]:
        while self._is_outdated:
            self._is_outdated = False
            for subscriber in [*self._streams]:
                subscriber.update()
                yield
        self._updating = None


class _Subscriber[T]:
    """One stream; see L{ResponseSource}. A slow client gets only the latest value."""

    def __init__(self, broadcast: Broadcast[T], stream: ServerCall, encode: Callable[[T], bytes]) -> None:
        self._broadcast = broadcast
        self._stream = stream
        self._encode = encode
        self._token = context_of(stream).token
        #: The value at the time when the token was last found valid.
        self._permitted: T | None = None
        self._sent: T | None = None
        self._checking: Deferred[None] | None = None
        self._is_checking = False
        self._is_stopped = False

    def update(self) -> None:
        """Check the token, and send the value if it is new."""
        if not self._is_checking and not self._is_stopped:
            self._is_checking = True
            self._checking = in_background(self._check_and_send(), _log, "Cannot check the token of a gRPC stream")

    async def _check_and_send(self) -> None:
        try:
            await require_token(self._broadcast.agent, self._token)
        except TxconsulError as error:
            if self._sent is None or not isinstance(error, Unavailable):  # otherwise the next check may succeed
                self.fail(error)
            return
        finally:
            self._is_checking = False
        self._permitted = self._broadcast.value
        if self._permitted is not self._sent:
            self._stream.wake()

    def fail(self, error: TxconsulError) -> None:
        """End the stream."""
        if not self._is_stopped:
            self._stream.fail(with_status(error))

    def next(self) -> bytes | None:
        if self._permitted is None or self._permitted is self._sent:
            return None
        self._sent = self._permitted
        return self._encode(self._sent)

    def stop(self) -> None:
        self._is_stopped = True
        self._broadcast.unsubscribe(self)
        if self._is_checking:
            cancel(self._checking)
