"""
C{-config-expand}: replaces C{${env:NAME}} and C{${file:PATH}} in the string values of a configuration.

References in other flags, in requests, and in the settings that C{auto_config} receives are never expanded.

A string that is one reference can set a decimal number or a boolean. In blocks whose keys have no fixed types, such as
C{watches}, C{config_entries} and a proxy's C{config}, the result stays a string. A value of only white space counts as
empty. A default cannot contain a closing brace or the start of another reference.

If the configuration file is a symbolic link, a relative path starts at the directory of the link. For C{-hcl} and
C{make_agent}, it starts at the working directory. C{auto_reload_config} notices when a referenced file changes.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property

from txconsul.errors import ConfigurationError, TxconsulError
from txconsul.language.file_contents import FileContents
from txconsul.language.text_file_decoding import BadText, decode_text

FILE_BYTES_MAX = 1024 * 1024
#: In a script, C{${file:-x}} and the like are forms of the shell's variable C{file}.
_START = r"\$\{(?P<kind>env|file):(?![-=?+])"
#: Without C{end}, a reference is malformed.
_REFERENCE = re.compile(rf"(?P<escape>\$)?{_START}(?(escape)|(?P<body>(?:(?!\$\{{)[^}}])*)(?P<end>\}})?)")
_MISSPELLED = re.compile(r"(?<!\$)\$\{(?!env:|file:)\s*(?i:env|file)\s*:\s*[A-Za-z_/.]")
#: Names, tags and metadata. Everybody can read them, so the log shows them too.
_PUBLIC_KEY = re.compile(
    r"node_name|node_id|(primary_)?datacenter|(alt_)?domain|node_meta\[.*"
    r"|(service|check)s?(\[\d+\])?\.(name|id|service_id|tags\[.*|meta\[.*)"
)


class UnresolvedReference(TxconsulError):
    """A reference has no value. The text names the cause, and has nothing of a file's content."""


def escape_references(text: str) -> str:
    """Return the value that expands to this text."""
    return re.sub(_START, r"$\g<0>", text)


def has_reference(text: str) -> bool:
    """Return whether a text contains a complete reference that is not escaped."""
    return any(match["end"] for match in _REFERENCE.finditer(text))


def is_one_reference(text: str) -> bool:
    """Return whether a text is a reference and nothing else."""
    return (match := _REFERENCE.fullmatch(text)) is not None and not match["escape"]


def is_file_reference(text: str) -> bool:
    """Return whether a text is a reference to a file, without a default, which might be a secret."""
    return text.startswith("${file:") and ":-" not in text and is_one_reference(text)


@dataclass
class References:
    """
    The references of one configuration. Only its loading changes this object.

    @ivar is_enabled: C{-config-expand} was given.
    @ivar files: the content of each referenced file by its absolute path; empty if it could not be read.
    @ivar hints: about probable mistakes; one at most for each configuration file and each referenced file.
    """

    is_enabled: bool = False
    environment: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    files: dict[str, str] = field(default_factory=dict, repr=False)
    hints: dict[str, str] = field(default_factory=dict)
    #: The names of the configuration files that have references.
    _sources: set[str] = field(default_factory=set)
    #: The reference for each content in use, and the same without those that only public settings have.
    _used: dict[str, str] = field(default_factory=dict, repr=False)
    _private: dict[str, str] = field(default_factory=dict, repr=False)

    def expand(self, source: str, directory: str, text: str, key: str, is_string: bool = True) -> str:
        """
        Return a value with its references replaced, or unchanged without C{-config-expand}.

        @param source: the name of the configuration file.
        @param directory: where relative paths start.
        @param is_string: false for the value of a number or boolean setting.
        @raise UnresolvedReference: the text names the reference and the key.
        """
        if not self.is_enabled:
            if has_reference(text):
                self.hints.setdefault(source, f"{source}: '{key}' has a reference, which needs the flag -config-expand")
            return text
        self._sources.add(source)
        if _MISSPELLED.search(text):
            self.hints.setdefault(source, f"{source}: '{key}' is not expanded: write ${{env:NAME}} or ${{file:PATH}}")

        def replace(match: re.Match[str]) -> str:
            if match["escape"]:
                return match[0][1:]
            try:
                return self._resolve(match, directory, key, is_string)
            except UnresolvedReference as error:
                raise UnresolvedReference(f"cannot resolve {match[0]} in '{key}': {error}") from None

        return _REFERENCE.sub(replace, text)

    def _resolve(self, match: re.Match[str], directory: str, key: str, is_string: bool) -> str:
        name, has_default, default = match["body"].partition(":-")
        if not match["end"] or not name or name != name.strip() or not name.isprintable():
            raise UnresolvedReference("write ${env:NAME}, ${env:NAME:-default} or ${file:PATH}, and do not nest them")
        if match["kind"] == "env":
            value, subject = self.environment.get(name), "the variable"
            if value and re.search("[\ud800-\udfff]", value):
                raise UnresolvedReference("the variable is not valid UTF-8")
        else:
            path = os.path.join(directory, name)
            path = path if os.path.isabs(path) else os.path.join(os.getcwd(), path)
            value, subject = self.files.setdefault(path, "") or _read_file(path), f"the file {path}"
            self.files[path] = value or ""
            if is_string and value and value.strip() not in ("", value):
                self.hints[path] = f"{path} starts or ends with white space, which becomes a part of '{key}'"
        if value is None or not value.strip():
            if has_default:
                return default
            absent = "is not set" if match["kind"] == "env" else "does not exist"
            raise UnresolvedReference(f"{subject} {absent if value is None else 'is empty'}")
        if match["kind"] == "file" and (is_string or value.strip().lower() not in ("true", "false")):
            self._used[value] = reference = f"${{file:{name}}}"
            if is_string and not _PUBLIC_KEY.fullmatch(key):
                self._private[value] = reference
        return value

    @cached_property
    def contents(self) -> FileContents:
        """What the values have from files. Use it only after all sources are read."""
        return FileContents(self._used)

    @cached_property
    def private_contents(self) -> FileContents:
        """The part of L{contents} that the log must not show."""
        return FileContents(self._private)

    def hide_in_message(self, message: str) -> str:
        """Return an error or a warning with the references instead of the files' contents."""
        return self.contents.hide_in_message(message, (*self._sources, *self.files)) if self._used else message

    @contextmanager
    def explaining_errors(self) -> Iterator[None]:
        """Rewrite errors of the C{with} block: replace the contents of files by their references, and append hints."""
        try:
            yield
        except TxconsulError as error:
            if self._used:
                error.args = (self.hide_in_message(str(error)),)
                error.__cause__, error.__suppress_context__ = None, True
            if self.hints:
                error.args = ("\n".join([str(error).rstrip(), *self.hints.values()]),)
            if isinstance(error, ConfigurationError):
                error.referenced_files = tuple(self.files)
            raise


def _read_file(path: str) -> str | None:
    """
    Return the text of a file without one final line end, or None if the file does not exist.

    @raise UnresolvedReference: it is not a regular file, cannot be read, is too large or is not text.
    """
    try:
        _require_regular(path, os.stat(path))  # merely opening a device may have an effect
        # The file may be replaced by a FIFO meanwhile, whose opening would wait for a writer.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | getattr(os, "O_NONBLOCK", 0))) as file:
            _require_regular(path, os.fstat(file.fileno()))
            data = file.read(FILE_BYTES_MAX + 1) or b""
    except FileNotFoundError:
        return None
    except OSError as error:
        raise UnresolvedReference(f"the file {path} cannot be read: {error.strerror}") from None
    if len(data) > FILE_BYTES_MAX:
        raise UnresolvedReference(f"the file {path} has more than {FILE_BYTES_MAX} bytes")
    try:
        if "\0" not in (text := decode_text(data, path)):
            return text.removesuffix("\n")
    except BadText:  # its message quotes the content
        pass
    raise UnresolvedReference(f"the file {path} is not text; save it as UTF-8")


def _require_regular(path: str, status: os.stat_result) -> None:
    if not stat.S_ISREG(status.st_mode):
        raise UnresolvedReference(f"{path} is not a regular file")
