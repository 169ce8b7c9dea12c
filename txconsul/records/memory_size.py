"""Estimates of the memory that decoded values take, for the sizes of cache entries."""

from __future__ import annotations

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
_STRING_BYTES, _CONTAINER_BYTES = 62, 150
#: The bytes of msgpack that start no string, list or map; and those that start no list or map.
_NOT_OBJECTS = bytes([*range(0x80), *range(0xC0, 0xC4), *range(0xE0, 0x100)])
_NOT_CONTAINERS = bytes([*range(0xA0, 0xDC)])
#: Records of text rarely take more than this many times the bytes of their encoding.
_FACTOR_MAX = 16


def memory_size(value: object) -> int:
    """The bytes of a record, list or map with all its content. Shared objects count each time."""
    if not value or value is True:
        return 0
    size = getsizeof(value) + _PADDING_BYTES
    if isinstance(value, Struct):
        return size + sum([memory_size(field) for field in astuple(value) if field])
    if isinstance(value, dict):
        items = [*islice(value.items(), SAMPLE_ITEMS)]
        return size + sum([memory_size(key) + memory_size(item) for key, item in items]) * len(value) // len(items)
    if isinstance(value, list | tuple):
        sample = value[:: len(value) // SAMPLE_ITEMS + 1]
        return size + sum(map(memory_size, sample)) * len(value) // len(sample)
    return size


def decoded_size(data: bytes | memoryview, value: object) -> int:
    """
    The bytes of a value that was decoded from msgpack. This is much faster than L{memory_size}: text is mostly ASCII,
    so the other bytes tell the number of objects.
    """
    objects = bytes(data).translate(None, _NOT_OBJECTS)
    containers = len(objects.translate(None, _NOT_CONTAINERS))
    size = len(data) + (len(objects) - containers) * _STRING_BYTES + containers * _CONTAINER_BYTES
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
