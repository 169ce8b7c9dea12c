"""
A tiny module for Envoy. It adds the header C{x-wasm: wasm} to requests, and puts C{x-wasm} before the data of clients.

Source: the specifications of WebAssembly's binary format, and of the Proxy-Wasm ABI 0.2.1.
"""

_TEXT = b"x-wasm"
_I32, _CONSTANT, _CALL, _DROP, _END = 0x7F, 0x41, 0x10, 0x1A, 0x0B
#: Where the text is in the memory; the kinds of header maps and buffers.
_AT, _REQUEST_HEADERS, _DOWNSTREAM_DATA = 8, 0, 2


def _sized(data: bytes) -> bytes:
    size = len(data)
    return bytes([size] if size < 0x80 else [size & 0x7F | 0x80, size >> 7]) + data


def _section(number: int, items: list[bytes]) -> bytes:
    return bytes([number]) + _sized(bytes([len(items)]) + b"".join(items))


def _signature(parameters: int, results: int) -> bytes:
    return b"\x60" + _sized(bytes([_I32] * parameters)) + _sized(bytes([_I32] * results))


def _call_and_continue(function: int, *arguments: int) -> list[int]:
    return [*(byte for argument in arguments for byte in (_CONSTANT, argument)), _CALL, function, _DROP, _CONSTANT, 0]


_IMPORTS = (b"proxy_add_header_map_value", b"proxy_set_buffer_bytes")
#: The name, signature and instructions of each function.
_FUNCTIONS = (
    (b"proxy_abi_version_0_2_1", _signature(0, 0), []),
    (b"proxy_on_memory_allocate", _signature(1, 1), [_CONSTANT, 32]),
    (b"proxy_on_context_create", _signature(2, 0), []),
    (b"proxy_on_request_headers", _signature(3, 1), _call_and_continue(0, _REQUEST_HEADERS, _AT, 6, _AT + 2, 4)),
    (b"proxy_on_downstream_data", _signature(3, 1), _call_and_continue(1, _DOWNSTREAM_DATA, 0, 0, _AT, 6)),
)
_EXPORTS = [_sized(name) + bytes([0, index]) for index, (name, _, _) in enumerate(_FUNCTIONS, len(_IMPORTS))]

MODULE = b"".join(
    [
        b"\0asm\1\0\0\0",
        _section(1, [_signature(5, 1), *(signature for _, signature, _ in _FUNCTIONS)]),
        _section(2, [_sized(b"env") + _sized(name) + b"\0\0" for name in _IMPORTS]),
        _section(3, [bytes([index + 1]) for index in range(len(_FUNCTIONS))]),
        _section(5, [b"\0\1"]),  # one page of memory
        _section(7, [*_EXPORTS, _sized(b"memory") + b"\2\0"]),
        _section(10, [_sized(bytes([0, *code, _END])) for _, _, code in _FUNCTIONS]),
        _section(11, [bytes([0, _CONSTANT, _AT, _END]) + _sized(_TEXT)]),
    ]
)
