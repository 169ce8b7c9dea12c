"""Reads the TLS files of a client again when they change, as after the replacement of an authority."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from contextlib import suppress

from txconsul.net.http_client.agent_settings import ClientSettings

_log = logging.getLogger("txconsul.client")


class TLSFiles[T]:
    """Keeps what a function has made of the files. Threads can share it."""

    def __init__(self, settings: ClientSettings, load: Callable[[ClientSettings], T]) -> None:
        """
        Read the files.

        @param load: raises C{ValueError} if they cannot be used.
        """
        # A program may change its directory later.
        ca_file, ca_path, cert, key = (name and os.path.abspath(name) for name in settings.tls_files)
        self._settings = settings._replace(ca_file=ca_file, ca_path=ca_path, client_cert=cert, client_key=key)
        self._load = load
        self._loaded = self._versions(), load(settings)
        self._failure = ""
        # A pipe can be read only once, and opening it again could wait for ever.
        self._has_pipe = not all(os.path.isfile(name) or os.path.isdir(name) for name in settings.tls_files if name)

    @property
    def value(self) -> T:
        """The result of the last successful read."""
        return self._loaded[1]

    def refresh(self) -> T:
        """
        Read the files if one has changed, and return L{value}. This waits for the disk.

        Files that cannot be used change nothing, since a certificate and its key are replaced one after the other.
        """
        if not self._has_pipe and (versions := self._versions()) != self._loaded[0]:
            try:
                self._loaded, self._failure = (versions, self._load(self._settings)), ""
            except ValueError as error:
                if self._failure != str(error):
                    self._failure = str(error)
                    _log.warning("the changed TLS files are not used: %s", error)
        return self.value

    def _versions(self) -> list[tuple[object, ...]]:
        """Return the name, inode, size and times of each TLS file, to detect changes."""
        versions: list[tuple[object, ...]] = []
        for name in filter(None, self._settings.tls_files):
            for file in files_below(name):
                with suppress(OSError):
                    status = os.stat(file)
                    versions.append((file, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))
        return versions


def files_below(folder: str) -> list[str]:
    """Return the files in a folder and its subfolders, or the name itself if it is no folder."""
    if not os.path.isdir(folder):
        return [folder]
    return sorted(os.path.join(where, name) for where, _, names in os.walk(folder) for name in names)
