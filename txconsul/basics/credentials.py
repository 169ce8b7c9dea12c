"""Remove credentials from URLs, and from errors of libraries and other servers, which may quote their input."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from urllib.parse import quote_plus

HIDDEN = "[hidden]"
#: A longer error is cut, so that searching it takes little time.
CHARACTERS_MAX = 4000
#: A shorter credential is hidden only as a whole word, since it may also be a part of an ordinary one.
DISTINCT_CHARACTERS_MIN = 8
#: Where errors have a credential that the caller may not know: a URL's password, and a header that Python refuses.
_PASSWORD = re.compile(r"(://[^\s/:@]*:)(?!\*\*\*@)(\S*)(?=@)")
_REFUSED_HEADER = re.compile(r"""(Invalid header value )b?(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")""")
#: A password, the host to which a request goes, and the start of a path or a query.
_WITH_HOST = re.compile(r"[^/?]*@([^/?@]+[/?])(.*)", re.DOTALL)
#: The start of a URL whose host is followed by a path or a query, so that a later C{@} ends no password. The URL of a
#: dashboard may have placeholders in its port, and its path in the fragment.
_NO_PASSWORD = re.compile(r"\w*://(?:[^:/?@]*@)?(?:\[[^]@]*]|[^:/?@]*)(?::(?:[0-9]|\{\{[^{}/@]*}})+)?(?:#?/|\?)")


def without_password(url: str) -> str:
    """
    Return a URL as it may be shown. Since users forget to escape a password, all up to the last C{@} is hidden,
    except for the host.

    >>> without_password("https://me:a/b@web/keys"), without_password("me:a@proxy:80"), without_password("http://web:80")
    ('https://me:***@web/keys', 'me:***@proxy:80', 'http://web:80')
    >>> without_password("http://web:80/users?mail=me@example.com")
    'http://web:80/users?mail=me@example.com'
    >>> without_password("https://me:a@web/@scope/pkg")
    'https://me:***@web/@scope/pkg'
    """
    if "@" not in url or _NO_PASSWORD.match(url):
        return url
    credentials, _, rest = url.rpartition("@")
    scheme, slashes, _ = credentials.partition("://")
    colon = credentials.find(":", len(scheme + slashes) if slashes else 0)
    return url if colon < 0 else f"{url[:colon]}:{_masked(credentials[colon + 1 :], '***')}@{rest}"


def _masked(text: str, mask: str) -> str:
    """Return what is shown for the part of a URL from the start of its password to its last C{@}."""
    parts = _WITH_HOST.fullmatch(text)
    return mask if parts is None else f"{mask}@{parts[1]}{parts[2] and mask}"


def without_passwords(text: str) -> str:
    """
    Return a text, such as a command, without the passwords of its URLs.

    >>> without_passwords("curl http://me:a@web https://me:b@db -d to:me@example.com")
    'curl http://me:***@web https://me:***@db -d to:me@example.com'
    """
    return re.sub(r"://\S+", lambda url: without_password(url[0]), text)


def searchable_start(text: str) -> str:
    """
    Return so much of a text as can be searched for passwords quickly. It does not end within a URL's password.

    >>> searchable_start("at http://me:" + "a" * 5000 + "@db")
    'at http://'
    """
    if len(text) <= CHARACTERS_MAX:
        return text
    words, space, last = text[:CHARACTERS_MAX].rpartition(" ")
    return words + space + "".join(last.partition("://")[:2])


def hide_credentials(text: str, credentials: Iterable[str]) -> str:
    """
    Return the text of an error without these credentials, also where it has them escaped, cut, or line by line.

    >>> hide_credentials("key a%2Bb is bad at http://me:pw@s3", ["a+b"])
    'key [hidden] is bad at http://me:[hidden]@s3'
    """
    text = text[:CHARACTERS_MAX]
    forms = {form for secret in credentials for form in secret_forms(secret.strip()[:CHARACTERS_MAX]) if form}
    for form in sorted(forms, key=lambda form: (-len(form), form)):
        if len(form) >= DISTINCT_CHARACTERS_MIN:
            text = _without_cut_end(text.replace(form, HIDDEN), form)
        else:
            text = re.sub(rf"(?<!\w){re.escape(form)}(?!\w)", HIDDEN, text)
    text = _PASSWORD.sub(lambda url: url[1] + _masked(url[2], HIDDEN), text)
    return _REFUSED_HEADER.sub(rf"\1{HIDDEN}", text)


def _without_cut_end(text: str, credential: str) -> str:
    """Hide the start of a credential at the end of a text that was shortened."""
    start = text.find(credential[:DISTINCT_CHARACTERS_MIN])
    while start >= 0 and not credential.startswith(text[start:]):
        start = text.find(credential[:DISTINCT_CHARACTERS_MIN], start + 1)
    return text if start < 0 else text[:start] + HIDDEN


def secret_forms(secret: str, words_max: int = -1) -> list[str]:
    """Return the ways in which an error may show a secret: as it is, escaped, and word by word."""
    data = secret.encode("utf-8", "replace")
    words = [word for word in secret.split(None, words_max) if len(word) >= DISTINCT_CHARACTERS_MIN]
    escaped = [repr(secret)[1:-1], repr(data)[2:-1], json.dumps(secret)[1:-1], quote_plus(data)]
    return [secret, *escaped, *words]
