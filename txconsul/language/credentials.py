"""Remove credentials from the errors of libraries and other servers, which may quote what they were given."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from urllib.parse import quote_plus

HIDDEN = "[hidden]"
#: A longer error is cut, so that searching it takes little time.
CHARACTERS_MAX = 4000
#: A shorter credential is hidden only as a whole word, since it may also be a part of an ordinary one.
_DISTINCT_CHARACTERS_MIN = 8
#: Where errors have a credential that the caller may not know: a URL's password, and a header that Python refuses.
_PLACES = (
    re.compile(r"(://[^\s/:@]*:)(?!\*\*\*@)\S*(?=@)"),
    re.compile(r"""(Invalid header value )b?(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""),
)


def hide_credentials(text: str, credentials: Iterable[str]) -> str:
    """
    Return the text of an error without these credentials, also where it has them escaped, cut, or line by line.

    >>> hide_credentials("key a%2Bb is bad at http://me:pw@s3", ["a+b"])
    'key [hidden] is bad at http://me:[hidden]@s3'
    """
    text = text[:CHARACTERS_MAX]
    forms = {form for credential in credentials for form in _forms(credential.strip()[:CHARACTERS_MAX]) if form}
    for form in sorted(forms, key=lambda form: (-len(form), form)):
        if len(form) >= _DISTINCT_CHARACTERS_MIN:
            text = _without_cut_end(text.replace(form, HIDDEN), form)
        else:
            text = re.sub(rf"(?<!\w){re.escape(form)}(?!\w)", HIDDEN, text)
    for pattern in _PLACES:
        text = pattern.sub(rf"\1{HIDDEN}", text)
    return text


def _without_cut_end(text: str, credential: str) -> str:
    """Hide the start of a credential at the end of a text that was shortened."""
    start = text.find(credential[:_DISTINCT_CHARACTERS_MIN])
    while start >= 0 and not credential.startswith(text[start:]):
        start = text.find(credential[:_DISTINCT_CHARACTERS_MIN], start + 1)
    return text if start < 0 else text[:start] + HIDDEN


def _forms(credential: str) -> list[str]:
    """Return the ways in which an error may show a credential."""
    data = credential.encode("utf-8", "replace")
    words = [word for word in credential.split() if len(word) >= _DISTINCT_CHARACTERS_MIN]
    escaped = [repr(credential)[1:-1], repr(data)[2:-1], json.dumps(credential)[1:-1], quote_plus(data)]
    return [credential, *escaped, *words]
