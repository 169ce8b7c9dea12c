"""
The files of stored items: their format, and the blocking work that reads and changes them.

A file has a magic text, the version of the format (one byte), the SHA-256 of the rest, and a L{FileContent} as msgpack.
Long data is compressed: each change of one instance writes all instances of its service again.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple

import msgspec
from isal import isal_zlib
from msgspec.structs import replace

from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import Files, open_descriptor, write_all

MAGIC = b"txconsul cache\n"
#: It increases when older programs would misread a file. Files of other versions are dropped.
VERSION = 1
_HEAD_BYTES = len(MAGIC) + 1 + sha256().digest_size
#: Shorter data is not compressed, since it takes one block of the disk anyway.
COMPRESSED_BYTES_MIN = 4096
#: The suffix of a file while it is written.
_NEW = ".new"


class FileContent(msgspec.Struct, frozen=True):
    """
    The content of a stored item's file: the item, and the facts that limit its use.

    @ivar contact: the agent's last contact with a server when it wrote the file, in seconds since 1970.
    @ivar is_compressed: whether C{data} is compressed with zlib. Data is compressed only in the file, not in memory.
    @ivar confirmed: when a server had last confirmed that the item is current, as of the writing of the file. Release
        0.3.0 did not write this field.
    @ivar version: identifies the item and its data, as in L{txconsul.agent.stored.item_records.StoredItem}.
    @ivar node_id: the node ID of the agent that wrote the file. Release 0.3.0 did not write this field.
    """

    kind: str
    key: str
    data: bytes
    owners: tuple[str, ...]
    datacenter: str
    contact: float
    is_compressed: bool = False
    confirmed: float | None = None
    version: bytes = b""
    node_id: str = ""


def file_name(kind: str, key: str) -> str:
    """
    Return the name of the file in which a cached item is stored. The name consists of C{kind} and a hash of C{key}.
    """
    return f"{kind}-{sha256(key.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def encode_file(content: FileContent) -> bytes:
    """Return the bytes of an item's file, with a header and a checksum. Long data is compressed."""
    if len(content.data) >= COMPRESSED_BYTES_MIN:
        content = replace(content, data=isal_zlib.compress(content.data, 1), is_compressed=True)
    body = msgspec.msgpack.encode(content)
    return b"".join([MAGIC, bytes([VERSION]), sha256(body).digest(), body])


def decode_value[T](data: bytes | memoryview, kind: type[T]) -> T:
    """Return the value of type C{kind} that msgpack data encodes. Raise C{ValueError} if the data is damaged."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from None


def decode_file(data: bytes, bytes_max: int) -> FileContent:
    """
    Return the content of an item's file, after checking its header and checksum and decompressing its data.

    @param bytes_max: the limit for its data after decompression.
    @raise ValueError: the file is damaged, or has another version.
    """
    if len(data) < _HEAD_BYTES or not data.startswith(MAGIC):
        raise ValueError("it is incomplete, or not a file of the cache")
    if data[len(MAGIC)] != VERSION:
        raise ValueError(f"its format has version {data[len(MAGIC)]}, and this program reads version {VERSION}")
    body = memoryview(data)[_HEAD_BYTES:]
    if sha256(body).digest() != data[len(MAGIC) + 1 : _HEAD_BYTES]:
        raise ValueError("its checksum is wrong")
    content = decode_value(body, FileContent)
    if not content.is_compressed:
        return content
    unpacker = zlib.decompressobj()
    try:
        data = unpacker.decompress(content.data, bytes_max)
    except zlib.error as error:
        raise ValueError(str(error)) from None
    if not unpacker.eof:
        raise ValueError(f"its compressed data is cut off, or has more than {bytes_max} bytes")
    return replace(content, data=data, is_compressed=False)


class DirectoryContent(NamedTuple):
    """
    The result of reading the directory of stored items: the usable files by name, and the errors of the others.

    @ivar errors: by name, why a file cannot be used.
    """

    files: dict[str, FileContent]
    errors: dict[str, str]


class ChangeResult(NamedTuple):
    """
    The result of changing the files of stored items: the number of bytes written, and the errors.

    @ivar errors: by name, why a file was not changed as requested.
    @ivar skipped: the names of the files that were not tried.
    """

    bytes_written: int
    errors: dict[str, str]
    skipped: tuple[str, ...] = ()


class CacheDirectory(NamedTuple):
    """
    Reads and changes the files in the directory of stored items. The methods block, so they must run in C{worker}.

    @ivar path: the directory, which is created when the first file is written.
    """

    path: str
    files: Files
    worker: Worker

    def read(self, file_bytes_max: int) -> DirectoryContent:
        """
        Read all files in the agent's cache directory. Return the content of each usable file, and an error for each
        unusable file.

        Files that an earlier run left half written are deleted.

        @param file_bytes_max: the limit for the size of one file, also after decompression.
        @raise OSError: the directory cannot be listed.
        """
        directory_content = DirectoryContent({}, {})
        for name in self.files.list(self.path) if self.files.is_directory(self.path) else ():
            path = os.path.join(self.path, name)
            try:
                if name.endswith(_NEW):  # the agent ended while it wrote this
                    self.files.unlink(path)
                    continue
                with open_descriptor(self.files, path, os.O_RDONLY | os.O_NONBLOCK) as descriptor:
                    data = self.files.read(descriptor, min(self.files.size(descriptor), file_bytes_max), 0)
                content = decode_file(data, file_bytes_max)
                if file_name(content.kind, content.key) != name:
                    raise ValueError("it has the content of another file")
                directory_content.files[name] = content
            except (OSError, ValueError) as error:
                directory_content.errors[name] = _reason(error)
        return directory_content

    def change(
        self,
        changes: Mapping[str, FileContent | None],
        sync_contents: bool,
        must_stop: Callable[[], bool],
    ) -> ChangeResult:
        """
        Write and delete files in the agent's cache directory. Return the number of bytes written, and an error for each
        file that failed.

        If a write fails, the old file is deleted. After this call, a power failure cannot bring back a file's old
        content.

        @param changes: the new content of each file, by the file's name. None deletes the file.
        @param sync_contents: whether to sync each new file. If false, a power failure may leave the new files damaged.
        @param must_stop: called after each file; returns whether to skip the remaining ones.
        """
        written, errors, remaining = 0, {}, iter(changes.items())
        for name, content in remaining:
            path = os.path.join(self.path, name)
            try:
                if content is None:
                    self._delete(path)
                else:
                    written += self._write(path, encode_file(content), sync_contents)
            except OSError as error:
                errors[name] = _reason(error)
                for unusable in (path, path + _NEW):
                    with suppress(OSError):
                        self._delete(unusable)
            if must_stop():
                break
        try:
            if self.files.is_directory(self.path):
                self.files.sync_directory(self.path)
        except OSError as error:
            errors = dict.fromkeys(changes, _reason(error)) | errors
        return ChangeResult(written, errors, tuple(name for name, _ in remaining))

    def _delete(self, path: str) -> None:
        with suppress(FileNotFoundError, NotADirectoryError):
            self.files.unlink(path)

    def _write(self, path: str, data: bytes, sync_contents: bool) -> int:
        files = self.files
        if not files.is_directory(self.path):
            files.make_directory(self.path)
            files.sync_directory(os.path.dirname(self.path))
        self._delete(path + _NEW)
        with open_descriptor(files, path + _NEW, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as descriptor:
            write_all(files, descriptor, data, 0)
            if sync_contents:
                files.sync(descriptor)
        files.rename(path + _NEW, path)
        return len(data)


def _reason(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error)
