"""
LZW as in Go's C{compress/lzw}: least significant bit first, literals of 8 bits, codes of 9 to 12 bits.

This is the variant of GIF. memberlist uses it for compression, and no maintained library offers it. Source: Welch, "A
Technique for High-Performance Data Compression" (1984); docs/internals/wire/gossip.md, section 2.1.
"""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.errors import PeerMisbehaved

_CLEAR = 256
_END = 257
#: The number of 12-bit codes. A writer uses all but the last.
_CODES = 1 << 12
_WIDTH_MIN = 9
_WIDTH_MAX = 12

_LITERALS = [bytes([value]) for value in range(256)]
#: The input for one piece: a millisecond of work.
_STEP_BYTES = 4096
#: The codes that are read from one large integer.
_RUN_CODES = 64


class BadCompression(PeerMisbehaved):
    """The compressed data is malformed, or longer than allowed when decompressed."""


def compress(data: bytes) -> bytes:
    """Compress. Takes about 0.2 us per byte."""
    return b"".join(compress_in_pieces(data))


def compress_in_pieces(data: bytes) -> Iterator[bytes]:
    """Compress C{data} like L{compress}, and yield the result in pieces."""
    table: dict[int, int] = {}
    out = bytearray()
    bit_buffer, bit_count = _CLEAR, _WIDTH_MIN  # bits that are not written yet, and their number
    code_bits, last_code, code_limit = _WIDTH_MIN, _END, 1 << _WIDTH_MIN
    code = data[0] if data else -1
    for start in range(1, len(data), _STEP_BYTES):
        for literal in data[start : start + _STEP_BYTES]:
            key = code << 8 | literal
            longer_code = table.get(key)
            if longer_code is not None:
                code = longer_code
                continue
            bit_buffer |= code << bit_count
            bit_count += code_bits
            while bit_count >= 8:
                out.append(bit_buffer & 255)
                bit_buffer >>= 8
                bit_count -= 8
            code = literal
            last_code += 1
            if last_code == code_limit:
                code_bits += 1
                code_limit <<= 1
            if last_code < _CODES - 1:
                table[key] = last_code
                continue
            # All codes are used: write a clear code, and start with an empty table.
            bit_buffer |= _CLEAR << bit_count
            bit_count += code_bits
            table.clear()
            code_bits, last_code, code_limit = _WIDTH_MIN, _END, 1 << _WIDTH_MIN
        yield bytes(out)
        out.clear()
    if code >= 0:
        bit_buffer |= code << bit_count
        bit_count += code_bits
        last_code += 1
        if last_code == code_limit:
            code_bits += 1
        if last_code == _CODES - 1:
            bit_buffer |= _CLEAR << bit_count
            bit_count += code_bits
            code_bits = _WIDTH_MIN
    bit_buffer |= _END << bit_count
    bit_count += code_bits
    out += bit_buffer.to_bytes((bit_count + 7) // 8, "little")
    yield bytes(out)


def decompress_in_pieces(data: bytes | memoryview, bytes_max: int) -> Iterator[bytes]:
    """
    Decompress, and yield the result in pieces. Data after the end code is ignored.

    @param bytes_max: larger output is refused before it takes memory.
    @raise BadCompression: the data ends early, uses an undefined code, or is too large.
    """
    table: list[bytes] = [*_LITERALS, b"", b""]
    pieces: list[bytes] = []
    previous = b""  # the previous piece; empty after a clear code
    output_bytes = bit_position = step_start = 0  # the positions count bits
    while True:
        # Each code adds at most one entry to the table, so this many codes have the same width.
        width = min(len(table).bit_length(), _WIDTH_MAX)
        code_count = _RUN_CODES if width == _WIDTH_MAX else min(_RUN_CODES, (1 << width) - len(table))
        end = bit_position + min(code_count, (8 * len(data) - bit_position) // width) * width
        if end == bit_position:
            raise BadCompression("compressed data ends early")
        bits = int.from_bytes(data[bit_position // 8 : end // 8 + 1], "little") >> bit_position % 8
        mask, decoded = (1 << width) - 1, []
        for shift in range(0, end - bit_position, width):
            code = bits >> shift & mask
            try:
                piece = table[code]
            except IndexError:
                if code > len(table) or not previous:
                    raise BadCompression(f"compressed data uses code {code}, of {len(table)}") from None
                piece = previous + previous[:1]
            if not piece:
                break
            decoded.append(piece)
            if previous:
                table.append(previous + _LITERALS[piece[0]])
            previous = piece
        bit_position += shift + width
        del table[_CODES:]
        pieces.append(b"".join(decoded))
        output_bytes += len(pieces[-1])
        if output_bytes > bytes_max:
            raise BadCompression(f"compressed data holds more than {bytes_max} bytes")
        if code == _END:
            yield b"".join(pieces)
            return
        if code == _CLEAR:
            del table[_END + 1 :]
            previous = b""
        if bit_position - step_start >= 8 * _STEP_BYTES:
            yield b"".join(pieces)
            pieces, step_start = [], bit_position
