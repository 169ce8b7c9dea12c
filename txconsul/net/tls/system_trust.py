"""
The system's authorities for TLS clients. A process reads them once, and its contexts share them.

Reading takes 15 ms, and over half a second with thousands of files, so it happens in a thread. They are read again
by a reload, and for a new context if their file or one of their directories has changed.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import Any

from OpenSSL import SSL, crypto
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.ssl import OpenSSLDefaultPaths

from txconsul.net.tls.contexts import trust_partial_chains
from txconsul.system.authorities import authority_paths


class SystemAuthorities:
    """Keeps the system's authorities as they were last read."""

    def __init__(self) -> None:
        #: The version of the paths, and a context whose store has the authorities. Threads replace both at once.
        self._kept: tuple[object, SSL.Context] | None = None
        #: The calls that wait for a thread, by their reactor.
        self._waiting: dict[IReactorTime, list[Deferred[None]]] = {}

    def after_reading[T](self, clock: IReactorTime, function: Callable[[], Deferred[T]]) -> Deferred[T]:
        """Call a function when L{add_to} no longer blocks. In a simulation, which has no threads, call it at once."""
        if not hasattr(clock, "callFromThread") or self._current() is not None:
            return maybeDeferred(function)
        if clock not in self._waiting:
            try:
                Thread(target=self._read_for, args=(clock,), name="authorities", daemon=True).start()
            except RuntimeError:  # the system refuses another thread
                return maybeDeferred(function)
        waiting = self._waiting.setdefault(clock, [])
        done: Deferred[None] = Deferred(waiting.remove)
        waiting.append(done)
        return done.addCallback(lambda _: function())

    def add_to(self, context: SSL.Context) -> None:
        """Let a context trust the authorities. Its store must not be changed afterwards. This may block."""
        if not _share_store(self._current() or self._read(), context):
            _load(context)

    def reload(self) -> None:
        """Read the authorities again, if they were ever needed. This blocks."""
        if self._kept is not None:
            self._read()

    def _current(self) -> SSL.Context | None:
        kept = self._kept
        return kept[1] if kept is not None and kept[0] == _version() else None

    def _read(self) -> SSL.Context:
        version = _version()
        context = SSL.Context(SSL.TLS_METHOD)
        _load(context)
        self._kept = version, context
        return context

    def _read_for(self, reactor: Any) -> None:
        try:
            self._read()
        finally:
            reactor.callFromThread(self._call_waiting, reactor)

    def _call_waiting(self, clock: IReactorTime) -> None:
        waiting = self._waiting.pop(clock)
        while waiting:
            waiting.pop(0).callback(None)


SYSTEM_AUTHORITIES = SystemAuthorities()


class SystemTrustRoot(OpenSSLDefaultPaths):
    """The system's authorities in the form for L{CertificateOptions<twisted.internet.ssl.CertificateOptions>}."""

    def __init__(self, is_shared: bool = True) -> None:
        """
        Choose how a context gets the system's authorities.

        @param is_shared: False for a context whose store will be changed. It reads the authorities itself.
        """
        self._add_to = SYSTEM_AUTHORITIES.add_to if is_shared else _load

    def _addCACertsToContext(self, context: SSL.Context) -> None:
        self._add_to(context)


def _load(context: SSL.Context) -> None:
    """Read the authorities into a context."""
    paths = authority_paths()
    paths.load(context.load_verify_locations, SSL.Error)
    store = context.get_cert_store()
    assert store is not None
    for block in paths.other_certificates():
        with suppress(crypto.Error):  # a damaged one
            store.add_cert(crypto.load_certificate(crypto.FILETYPE_PEM, block))
    trust_partial_chains(context)


def _version() -> object:
    """Return a value that changes with the file of the authorities, and with the entries of their directories."""
    file, directories = authority_paths()
    version: list[object] = []
    for path in (file, *directories):
        with suppress(OSError):
            status = os.stat(path)
            version.append((path, status.st_ino, status.st_size, status.st_mtime_ns))
    return version


def _share_store(source: Any, context: Any) -> bool:
    """Let a context use the store of another. pyOpenSSL has no method for that: return whether its binding can."""
    binding: Any = sys.modules.get("OpenSSL._util")
    try:
        store = binding.lib.SSL_CTX_get_cert_store(source._context)
        set_store = binding.lib.SSL_CTX_set_cert_store
        binding.lib.X509_STORE_up_ref(store)  # each context frees its store
        set_store(context._context, store)
    except AttributeError:
        return False
    return True
