"""Estimates of the memory that decoded values take, for the sizes of cache entries."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from sys import getsizeof

from msgspec import Struct
from msgspec.structs import astuple

from txconsul.records.catalog.nodes import CheckServiceNode

#: Of a longer list or map, so many items are measured.
SAMPLE_ITEMS = 16
#: What the allocator adds to an object on average.
_PADDING_BYTES = 8
#: Of an instance, a check, an item of a map and a tag, beside their text.
_INSTANCE_BYTES, _CHECK_BYTES, _ITEM_BYTES, _TAG_BYTES = 1100, 650, 150, 65
#: Of a string, and of a list, map or record, beside their text.
_STRING_BYTES, _CONTAINER_BYTES = 53, 130
#: The names of a record's fields take no memory. They have about so many bytes, and a map has on average fewer.
_NAME_BYTES, _NAMES_PER_CONTAINER = 9, 5
#: For each byte of msgpack, what it may start: C{s} a string, C{c} a list or a map; C{N} is a capital letter.
_CLASSES = b"." * 0x41 + b"N" * 26 + b"." * 0x25 + b"c" * 0x20 + b"s" * 0x20 + b"...." + b"sss" + b"." * 18
_CLASSES += b"sss" + b"cccc" + b"." * 0x20
#: Text is long if it has this many bytes; in a decoded value, for each object on average.
LONG_BYTES, _LONG_BYTES_PER_OBJECT = 4096, 64
#: How many times it counts.
LONG_FACTOR = 4
#: Records of text rarely take more than this many times the bytes of their encoding.
_FACTOR_MAX = 16
_SCALARS = frozenset({str, bytes, int, float})


def text_size(length: int) -> int:
    """
    What text or binary data of a length counts. Long data counts several times: Python keeps the memory of small
    objects for other small objects, so long data that replaces them in a cache adds to the memory of the process.
    """
    return length if length < LONG_BYTES else LONG_FACTOR * length


def memory_size(value: object) -> int:
    """The bytes of a record, list or map with all its content. Shared objects count each time."""
    if not value or value is True:
        return 0
    size = getsizeof(value) + _PADDING_BYTES
    sample: Sequence[object]
    if isinstance(value, Struct):
        sample = astuple(value)
        item_count = len(sample)
    elif isinstance(value, dict):
        sample, item_count = [*islice(value, SAMPLE_ITEMS), *islice(value.values(), SAMPLE_ITEMS)], 2 * len(value)
    elif isinstance(value, list | tuple):
        sample, item_count = value[:: len(value) // SAMPLE_ITEMS + 1], len(value)
    else:
        return text_size(size)
    sample_bytes = 0
    for part in filter(None, sample):
        part_bytes = getsizeof(part) + _PADDING_BYTES
        sample_bytes += part_bytes if type(part) in _SCALARS and part_bytes < LONG_BYTES else memory_size(part)
    return size + (sample_bytes and sample_bytes * item_count // len(sample))


def decoded_size(data: bytes | memoryview, value: object) -> int:
    """
    The bytes of a value that was decoded from msgpack. This is much faster than L{memory_size}: text is mostly ASCII,
    so the other bytes tell the number of objects.
    """
    classes = bytes(data).translate(_CLASSES)
    strings, containers = classes.count(b"s"), classes.count(b"c")
    names = min(classes.count(b"sN"), containers * _NAMES_PER_CONTAINER)
    size = max(len(data) - names * _NAME_BYTES, 0) + (strings - names) * _STRING_BYTES + containers * _CONTAINER_BYTES
    size += (LONG_FACTOR - 1) * max(len(data) - strings * _LONG_BYTES_PER_OBJECT, 0)  # see text_size
    return size if size <= _FACTOR_MAX * len(data) else max(memory_size(value), len(data))


def instance_bytes(instance: CheckServiceNode, text_bytes: int) -> int:
    """The bytes of a service instance, faster than L{memory_size}. @param text_bytes: those of any encoding."""
    node, service = instance.node, instance.service
    size = _INSTANCE_BYTES + text_bytes
    if node is not None:
        size += (len(node.meta or ()) + len(node.tagged_addresses or ())) * _ITEM_BYTES
    if service is not None:
        size += (len(service.meta or ()) + 2 * len(service.tagged_addresses or ())) * _ITEM_BYTES
        size += len(service.tags or ()) * _TAG_BYTES + (memory_size(service.proxy) if service.kind else 0)
    for check in instance.checks or ():
        size += _CHECK_BYTES + len(check.service_tags or ()) * _TAG_BYTES
    return size
