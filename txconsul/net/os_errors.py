"""Go's messages for errors of the operating system, which scripts look for in Consul's output."""

from __future__ import annotations

import os

from txconsul.errors import mask_secrets


def system_error(error: OSError) -> str:
    """
    Go's message for the error number of an L{OSError}.

    >>> system_error(FileNotFoundError(2, "whatever"))
    'no such file or directory'
    """
    if error.errno is None:
        return str(error)
    if getattr(error, "winerror", None):  # on Windows, os.strerror does not know the errors of sockets
        return error.strerror or str(error)
    words = os.strerror(error.errno)
    return words[:1].lower() + words[1:] if words[1:2].islower() else words


def file_error(error: OSError, name: str, operation: str = "open") -> str:
    """
    Format an error with a file as Go's PathError does. A secret that was given as the file's name is hidden.

    >>> file_error(FileNotFoundError(2, "whatever"), "a.txt")
    'open a.txt: no such file or directory'
    """
    if isinstance(error, IsADirectoryError) and operation == "open":
        operation = "read"  # Go opens a folder and fails to read it
    return f"{operation} {mask_secrets(name)}: {system_error(error)}"
