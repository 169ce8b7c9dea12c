"""Hides what a configuration took from files: a text gets the reference, such as C{${file:token}}, in its place."""

from __future__ import annotations

import re
import weakref
from collections.abc import Iterable, Iterator, Mapping

from txconsul.basics.credentials import DISTINCT_CHARACTERS_MIN, secret_forms
from txconsul.errors import mask_secrets
from txconsul.language.go.quote import quote

#: Shorter texts are left in the log.
_CHARACTERS_MIN = 4
#: So many words of one content are hidden singly. Each costs time for every line of the log.
_WORDS_MAX = 64
#: What an error may show of a value that it has split or masked.
_SHORT_PARTS = re.compile(r"""(?<=")[^"\n]+(?=")|(?<=')[^'\n]+(?=')|\S{4}\.\.\.\(hidden\)""")

#: Other threads change this list, so a loop needs a copy.
_in_use: list[weakref.ref[FileContents]] = []


class FileContents:
    """The contents of files, in the forms that a message may give them."""

    def __init__(self, references: Mapping[str, str]) -> None:
        """@param references: the reference for each content."""
        forms = [(_forms(content), reference) for content, reference in references.items()]
        self._spellings = [("\0".join({form.lower() for form in some}), reference) for some, reference in forms]
        pairs = [(form, reference) for some, reference in forms for form in some if form]
        self._forms = sorted(pairs, key=lambda item: -len(item[0]))

    def hide(self, text: str, characters_min: int = 1) -> str:
        """
        Return a text with the references instead of the contents.

        >>> FileContents({"s3cret": "${file:key}"}).hide("user:s3cret@host")
        'user:${file:key}@host'
        """
        return _replace(text, [item for item in self._forms if len(item[0]) >= characters_min and item[0] in text])

    def hide_in_message(self, message: str, names: Iterable[str] = ()) -> str:
        """
        Return an error or a warning with the references instead of the contents, and of parts of them.

        @param names: texts that stay as they are, although a content may have a part of them, such as a directory.
        """
        replacements = [item for item in self._forms if item[0] in message]
        for spellings, reference in self._spellings:
            replacements += [(part, reference) for part in _shared_parts(message, spellings)]
        # Short numbers stay, since errors count things and name lines.
        replacements = [item for item in replacements if not re.fullmatch(r"\d{0,3}", item[0])]
        unchanged = [(name, name) for name in (*names, *[reference for _, reference in self._spellings])]
        return _replace(message, [*unchanged, *sorted(replacements, key=lambda item: -len(item[0]))])

    def hide_in_log(self) -> None:
        """Let L{without_file_contents} hide these contents for as long as this object exists."""
        _in_use.append(weakref.ref(self, _in_use.remove))


def without_file_contents(text: str) -> str:
    """Return a text for the log or the doctor, without what any configuration of this process took from files."""
    for weak_reference in _in_use.copy():
        if (contents := weak_reference()) is not None:
            text = contents.hide(text, _CHARACTERS_MIN)
    return text


def _forms(content: str) -> set[str]:
    """Return a content as it is, escaped, masked, in lower case, and word by word."""
    text = content.strip()
    return {*secret_forms(text, _WORDS_MAX), text.lower(), mask_secrets(text), quote(text)[1:-1]}


def _shared_parts(message: str, spellings: str) -> Iterator[str]:
    """Yield the long, quoted or masked parts of a message that occur, in lower case, in C{spellings}."""
    yield from [part for part in _SHORT_PARTS.findall(message) if part.removesuffix("...(hidden)").lower() in spellings]
    start = end = 0
    for at in range(len(message) - DISTINCT_CHARACTERS_MIN + 1):
        if message[at : at + DISTINCT_CHARACTERS_MIN].lower() in spellings:
            if at > end:
                yield message[start:end]
                start = at
            end = at + DISTINCT_CHARACTERS_MIN
    yield message[start:end]


def _replace(text: str, forms: Iterable[tuple[str, str]]) -> str:
    """Replace forms by their references. An earlier form wins, and a reference is not searched again."""
    pieces = [text]  # text that is still searched alternates with inserted references
    for form, reference in forms:
        for index in range(len(pieces) - 1, -1, -2):
            if len(form) >= DISTINCT_CHARACTERS_MIN:
                parts = pieces[index].split(form)
            else:
                parts = re.split(rf"(?<![^\W_]){re.escape(form)}(?![^\W_])", pieces[index])
            pieces[index : index + 1] = [piece for part in parts for piece in (reference, part)][1:]
    return "".join(pieces)
