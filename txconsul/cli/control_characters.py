"""Shows control characters as text, so that users' names and values cannot control a terminal."""

from __future__ import annotations

#: Python keeps a byte that is not UTF-8 as this code plus the byte.
_SURROGATES = 0xDC00
#: These break a line, or reverse the direction of the text behind them.
_LAYOUT = (*range(0x2028, 0x202F), *range(0x2066, 0x206A))

_IN_LINE = {
    **{code: f"\\x{code:02x}" for code in range(0x20)},
    **{_SURROGATES + byte: f"\\x{byte:02x}" for byte in range(0x80, 0xA0)},
    # JSON may have these unescaped, and keeps its meaning with this form.
    **{code: f"\\u{code:04x}" for code in (*range(0x7F, 0xA0), *_LAYOUT)},
}
_IN_TEXT = {code: escape for code, escape in _IN_LINE.items() if chr(code) not in "\t\n"}


def escaped_text(text: str) -> str:
    """Escape the control characters of a text, except tabs and the ends of lines, which may be CR LF."""
    return "\r\n".join([part.translate(_IN_TEXT) for part in text.split("\r\n")])


def escaped_line(text: str) -> str:
    """Escape all control characters, so that the text stays in one line and one column."""
    return text if text.isprintable() else text.translate(_IN_LINE)
