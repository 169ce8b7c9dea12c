"""The log of a program in the mesh: Twisted's if the program runs a reactor, and otherwise the module C{logging}."""

from __future__ import annotations

import logging
import sys
from typing import Literal

from twisted.logger import Logger, LogLevel

from txconsul.client.connection import Connection

_twisted = Logger("txconsul.proxy")
_standard = logging.getLogger("txconsul.client.mesh")


def log(connection: Connection, level: Literal["info", "warn", "error"], text: str) -> None:
    """Write a line to the log that the program of a connection is likely to read."""
    if connection.network is not None or getattr(sys.modules.get("twisted.internet.reactor"), "running", False):
        _twisted.emit(LogLevel.levelWithName(level), "{text}", text=text)
    else:
        _standard.log(logging.getLevelNamesMapping()[level.upper()], "%s", text)
