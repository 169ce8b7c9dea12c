"""
The error codes of HTTP/2.

Source: RFC 9113, sections 5.4 and 7.
"""

from __future__ import annotations

from enum import IntEnum

from txconsul.errors import PeerMisbehaved


class ErrorCode(IntEnum):
    """Why a stream or a connection is closed."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11
    INADEQUATE_SECURITY = 12
    HTTP_1_1_REQUIRED = 13


class HTTP2Violation(PeerMisbehaved):
    """The other side has done something that ends the whole connection, with the error C{code}."""

    def __init__(self, text: str, code: ErrorCode = ErrorCode.PROTOCOL_ERROR) -> None:
        super().__init__(text)
        self.code = code


def error_name(code: int) -> str:
    """Return the name of a received error code, or its number if it is unknown."""
    return ErrorCode(code).name if code < len(ErrorCode) else str(code)
