"""
Proxies for the networks, stores and checks of plugins. Their methods return and raise only what their interfaces
specify, so that the agent uses them like built-in ones. Those get no proxy.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from twisted.internet import defer, error
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure
from zope.interface import directlyProvides, implementer, providedBy

from txconsul.errors import GapInLog, drop_frames
from txconsul.interfaces import ISnapshotSink
from txconsul.net.http_client.response_owner import ResponseOwner
from txconsul.providers.plugin_calls import PluginCaller, is_built_in
from txconsul.system.process.plugin_loading import PluginError
from txconsul.system.scheduling.flat_lock import FlatLock

#: These are about another host or a port, and are no fault of a plugin.
NETWORK_ERRORS = (
    *(error.ConnectError, error.ConnectingCancelledError, error.ConnectionClosed, defer.TimeoutError),
    *(error.DNSLookupError, error.CannotListenError, error.InvalidAddressError, error.MessageLengthError),
)


class _Proxy:
    """Provides all interfaces of a plugin's object, and has all its attributes."""

    def __init__(self, original: object, caller: PluginCaller, **calls: Callable[..., object]) -> None:
        """@param calls: by the name of a method, the function that calls it, such as L{PluginCaller.start}."""
        self._read = partial(caller.expecting(AttributeError).read, original)
        vars(self).update({name: partial(call, original, name) for name, call in calls.items()})
        directlyProvides(self, *providedBy(original))

    def __getattr__(self, name: str) -> Any:
        return self._read(name)


def network_proxy(network: object, caller: PluginCaller) -> Any:
    """Wrap an C{INetwork}. An exception counts as a failed connection, a failed lookup or a lost datagram."""
    caller = replace(caller, expected=(*NETWORK_ERRORS, PluginError))  # that is from the proxy of an inner network
    connect = replace(caller, error=lambda text: error.ConnectError(string=text)).start
    resolve = replace(caller, error=error.DNSLookupError).start

    def stop(port: object, method: str) -> Deferred[Any]:
        return caller.start(port, method).addErrback(lambda _: None)

    def listen(*call: Any) -> Deferred[Any]:
        listening = caller.start(*call)
        return listening.addCallback(
            lambda port: port if is_built_in(port) else _Proxy(port, caller, stopListening=stop)
        )

    def wrap_transport(port: object, receiver: Any) -> object:
        if receiver.transport is not None and not is_built_in(receiver.transport):
            receiver.transport = _Proxy(
                receiver.transport,
                caller,
                write=caller.attempt,
                write_to_member=caller.attempt,
                connect_to_member=connect,
                queueing_delay=lambda *call: caller.attempt(*call) or 0.0,
            )
        return port

    def datagrams(owner: object, method: str, description: str, receiver: object) -> Deferred[Any]:
        return listen(owner, method, description, receiver).addCallback(wrap_transport, receiver)

    outgoing = {"connect": connect, "connect_to_server": connect, "resolve": resolve, "resolve_all": resolve}
    return _Proxy(network, caller, listen=listen, datagrams=datagrams, **outgoing)


def check_proxy(check: object, caller: PluginCaller) -> Any:
    """Wrap an C{ICheck}. The exception of a run is passed on, since its text is the check's output."""
    start = replace(caller.expecting(*NETWORK_ERRORS), error=None).start

    def run(*call: Any) -> Deferred[Any]:
        def finish(outcome: object) -> None:
            responses.end(outcome)
            if not result.called:
                result.callback(outcome)
            elif isinstance(outcome, Failure):
                drop_frames(outcome)

        responses = ResponseOwner()
        pending = responses.run(start, *call)
        result: Deferred[Any] = Deferred(lambda _: responses.cancel(pending.cancel))
        pending.addBoth(finish)
        return result

    return _Proxy(check, caller, run=run, stop=caller.attempt)


def log_proxy(log: object, caller: PluginCaller) -> Any:
    """Wrap an C{ILogStore}."""
    reads = dict.fromkeys(("entry", "entries", "term"), caller.expecting(KeyError).call)
    appends = dict.fromkeys(("append", "append_reserved"), caller.expecting(GapInLog).call)
    deletions = dict.fromkeys(("truncate_after", "compact", "reset"), caller.call)
    return _Proxy(log, caller, sync=caller.start, close=caller.start, **reads, **appends, **deletions)


def stable_proxy(store: object, caller: PluginCaller) -> Any:
    """Wrap an C{IStableStore}."""
    return _Proxy(store, caller, load=caller.call, store=caller.call)


def snapshots_proxy(store: object, caller: PluginCaller) -> Any:
    """Wrap an C{ISnapshotStore}."""

    def create(*call: Any) -> _SinkProxy:
        return _SinkProxy(caller.call(*call), caller)

    read = caller.expecting(KeyError).call
    return _Proxy(store, caller, create=create, list=caller.call, open=read, discard=caller.start)


@implementer(ISnapshotSink)
class _SinkProxy:
    """The Deferred of C{write} must not fail. So a late error fails the next call, and the snapshot is never used."""

    def __init__(self, sink: object, caller: PluginCaller) -> None:
        self._sink = sink
        self._caller = caller
        self._writing = FlatLock()
        self._failures: list[Failure] = []

    def write(self, data: bytes) -> Deferred[None] | None:
        written = self._writing.run(self._write, data)
        if self._failures:
            self._failures[0].raiseException()
        return written if self._writing.locked else None

    def _write(self, data: bytes) -> Deferred[None]:
        if self._failures:
            return defer.succeed(None)
        return self._caller.start(self._sink, "write", data).addErrback(self._failures.append)

    def finish(self) -> Deferred[Any]:
        return self._writing.run(self._finish)

    def _finish(self) -> Deferred[Any]:
        if self._failures:
            self.abort()
            return defer.fail(self._failures[0])
        return self._caller.start(self._sink, "finish")

    def abort(self) -> None:
        self._failures.append(Failure(defer.CancelledError()))  # for writes that still wait
        self._caller.attempt(self._sink, "abort")
