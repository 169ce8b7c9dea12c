"""
Send messages to a program on this machine that listens on a Unix socket, such as syslog.

Linux queues only a few datagrams for such a socket, by default 10 or 512. What the socket does not take at once waits
here, and a thread sends it: unlike the reactor, that also works before the start and at the exit.
"""

from __future__ import annotations

import atexit
import errno
import selectors
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from threading import RLock, Thread
from weakref import WeakSet

from txconsul.system.sockets import NO_SIGPIPE

#: Bytes that wait for a slow receiver.
BACKLOG_BYTES_MAX = 8 << 20
#: Seconds between two attempts to connect.
RETRY_SECONDS = 5.0
#: Seconds that the process waits for a slow receiver at its exit, and for each message after L{UnixSender.close}.
LINGER_SECONDS = 1.0
#: Seconds between two attempts where the system does not say when the receiver has room again, as macOS does not.
FULL_SECONDS = 0.01

#: These need no descriptor of their own, which the process may not get.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class UnixSender:
    """
    Sends messages in their order, without waiting for the receiver. It may be used from any thread.

    @ivar error: why the last attempt to connect failed.
    """

    def __init__(
        self, paths: Sequence[str], kinds: Sequence[int], seconds: Callable[[], float] = time.monotonic
    ) -> None:
        """
        @param paths: the first that accepts a connection is used. C{@} starts a name in the abstract namespace.
        @param kinds: C{SOCK_DGRAM} or C{SOCK_STREAM}, the preferred one first. On a stream, a message is a line.
        @param seconds: a monotonic clock.
        """
        self._addresses = [(kind, "\0" + path[1:] if path[:1] == "@" else path) for kind in kinds for path in paths]
        self._seconds = seconds
        # Reentrant, because the garbage collector may log a line in the middle of a call.
        self._lock = RLock()
        self._socket: socket.socket | None = None
        self._retry_at = 0.0
        self._backlog: deque[bytes] = deque()
        self._backlog_bytes = 0
        self._sent_of_first = 0
        self._progress_at = 0.0
        self._thread: Thread | None = None
        self._closed = False
        self._must_poll = False
        self.error = ""
        self._connect()
        _senders.add(self)

    @property
    def is_connected(self) -> bool:
        """Whether the receiver runs, as far as is known."""
        return self._socket is not None

    @property
    def stalled_seconds(self) -> float:
        """Return how long a connected receiver has taken none of the waiting messages."""
        return self._seconds() - self._progress_at if self._backlog and self._thread is not None else 0.0

    def connect_if_due(self) -> None:
        """Connect if there is no receiver, and the last attempt was at least L{RETRY_SECONDS} ago."""
        with self._lock:
            if self._socket is None and not self._closed and self._seconds() >= self._retry_at:
                self._connect()

    def send(self, message: bytes) -> bool:
        """
        Send a message, now or later.

        @return: False if it is dropped: there is no receiver, or too much waits.
        """
        with self._lock:
            if self._closed:
                return False
            self.connect_if_due()
            if self._socket is None:
                return False
            has_room = self._backlog_bytes + len(message) <= BACKLOG_BYTES_MAX
            if has_room:
                self._backlog.append(message)
                self._backlog_bytes += len(message)
            if self._thread is None and self._backlog:
                self._send_first()
                if self._backlog and self._socket is not None:
                    self._progress_at = self._seconds()
                    thread = Thread(target=self._drain, name="unix-sender", daemon=True)
                    with suppress(RuntimeError):  # the next message tries again
                        thread.start()
                        self._thread = thread
            return has_room

    def close(self) -> None:
        """Close the socket. Waiting messages are still sent, as long as the receiver reads."""
        with self._lock:
            self._closed = True
            if self._thread is None:
                self._disconnect()

    def _connect(self) -> None:
        self._retry_at = self._seconds() + RETRY_SECONDS
        for kind, address in self._addresses:
            candidate = socket.socket(socket.AF_UNIX, kind)
            candidate.setblocking(False)
            try:
                candidate.connect(address)
            except OSError as error:
                self.error = error.strerror or str(error)
                candidate.close()
            else:
                self._socket = candidate
                return

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket, self._sent_of_first = None, 0

    def _send_first(self) -> bool:
        """
        Try to send the oldest message.

        @return: whether it has left the backlog.
        """
        for _ in range(2):  # again, if the receiver was restarted
            if self._socket is None:
                return False
            data = self._backlog[0]
            if self._socket.type == socket.SOCK_STREAM and not data.endswith(b"\n"):
                data += b"\n"
            try:
                self._sent_of_first += self._socket.send(data[self._sent_of_first :], NO_SIGPIPE)
                if self._sent_of_first < len(data):
                    return False
            except BlockingIOError:
                return False
            except OSError as error:
                if error.errno == errno.ENOBUFS:
                    self._must_poll = True
                    return False
                if error.errno != errno.EMSGSIZE:  # such a message would never be sent
                    self._disconnect()
                    self._connect()
                    continue
            self._backlog_bytes -= len(self._backlog.popleft())
            self._sent_of_first = 0
            return True
        self._disconnect()
        return False

    def _drain(self) -> None:
        """Send the backlog, in the sender's thread. If the receiver is gone, the rest waits for the next connection."""
        waited = 0.0
        while True:
            with self._lock:
                if self._backlog and self._send_first():
                    waited, self._progress_at = 0.0, self._seconds()
                    continue
                if waited >= LINGER_SECONDS or not self._backlog or self._socket is None:
                    self._thread = None
                    if self._closed:
                        self._disconnect()
                    return
                full_socket = self._socket
            seconds = self._wait_for_room(full_socket)
            if self._closed:
                waited += seconds

    def _wait_for_room(self, full: socket.socket) -> float:
        """Wait for the full socket to become writable, and return the seconds that have passed without that sign."""
        if self._must_poll:
            time.sleep(FULL_SECONDS)
            return FULL_SECONDS
        with _Selector() as selector:
            selector.register(full, selectors.EVENT_WRITE)
            return 0.0 if selector.select(LINGER_SECONDS) else LINGER_SECONDS

    def linger(self) -> None:
        """Wait until the backlog is sent, for up to L{LINGER_SECONDS}."""
        thread = self._thread
        if thread is not None:
            thread.join(LINGER_SECONDS)


_senders: WeakSet[UnixSender] = WeakSet()


@atexit.register
def _linger_at_exit() -> None:
    """The last lines of a log often say why the process ends."""
    for sender in list(_senders):
        sender.linger()
