"""Limits on the size of a check's output."""

from __future__ import annotations


def truncate_output(output: str, size_max: int) -> str:
    """
    Truncate a check's output to C{size_max} bytes, with a note if it was longer.

    >>> truncate_output("a rather long text", 8)
    'a rather ... (captured 8 of 18 bytes)'
    """
    data = output.encode("utf-8", "surrogateescape")
    if len(data) <= size_max:
        return output
    return f"{data[:size_max].decode('utf-8', 'ignore')} ... (captured {size_max} of {len(data)} bytes)"


class OutputTail:
    """
    Keeps the end of an output.

    @ivar data: the last C{size_max} bytes.
    @ivar size: number of all bytes.
    """

    def __init__(self, size_max: int) -> None:
        self._size_max = size_max
        self.data = b""
        self.size = 0

    def add(self, data: bytes) -> None:
        """Append output."""
        self.size += len(data)
        joined = self.data + data
        self.data = joined[max(len(joined) - self._size_max, 0) :]

    def text(self) -> str:
        """Decode the end of the output. Invalid UTF-8 becomes U+FFFD."""
        return self.data.decode("utf-8", "replace")

    def text_with_note(self) -> str:
        """
        Decode the end of the output, with a note if the start was dropped.

        >>> tail = OutputTail(4)
        >>> tail.add(b"a rather"), tail.add(b" long text")
        (None, None)
        >>> tail.text_with_note()
        'Captured 4 of 18 bytes\\n...\\ntext'
        """
        return add_truncation_note(self.text(), len(self.data), self.size)


def add_truncation_note(text: str, text_size: int, size: int) -> str:
    """The end of an output, with a note if only C{text_size} of C{size} bytes are left."""
    return text if size <= text_size else f"Captured {text_size} of {size} bytes\n...\n{text}"
