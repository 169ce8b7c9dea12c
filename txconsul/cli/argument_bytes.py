"""
The encoding of a command's arguments.

Commands run in Python's UTF-8 mode, so an argument keeps its bytes in any locale, as in Go. Those that are not UTF-8
are surrogates in its string. Paths, keys and values can have such bytes, but JSON cannot.
"""

from __future__ import annotations

import json

from txconsul.cli.command_call import Failed


def require_utf8(value: object) -> None:
    """
    Check a value that is to be sent as JSON, where other bytes would become U+FFFD.

    @raise Failed: a string in it has a byte that is not UTF-8. The message lacks the string, which may be a secret.
    """
    try:
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError as error:
        byte = ord(error.object[error.start]) & 0xFF
        message = f"Error! An argument is not valid UTF-8 (byte 0x{byte:x}), which JSON needs. Use a UTF-8 locale."
        raise Failed(message) from None
