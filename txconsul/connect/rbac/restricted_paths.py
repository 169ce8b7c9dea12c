"""
Matches the paths of permissions and rate limits that restrict requests, however a caller spells their slashes.

Envoy keeps double and escaped slashes, which some APIs need. But many services take C{/v1//admin} and C{/v1%2Fadmin}
for C{/v1/admin}, so a denial of that path must cover them.

Source: RE2's syntax page.
"""

from __future__ import annotations

import re

from txconsul.connect.envoy_regex import LENGTH_MAX
from txconsul.records.config_entry.intentions import IntentionHTTPPermission
from txconsul.records.config_entry.rate_limits import InstanceLevelRouteRateLimits

SLASH = "(?:/|%2[fF])"
_RUN_OF_SLASHES = re.compile(f"({SLASH}+)")
_SEPARATOR = "/|%2f|%5c"
_DOT_SEGMENT = rf"(?is).*(?:{_SEPARATOR})(?:\.|%2e){{2}}(?:(?:{_SEPARATOR}|;|%3b).*)?"
#: Envoy's permission that matches a path with a C{..} that Envoy has not resolved, such as C{..%2F} or C{..;}.
HAS_DOT_SEGMENT = {"url_path": {"path": {"safe_regex": {"regex": _DOT_SEGMENT}}}}


class AnySlashes(dict[str, object]):
    """Envoy's C{StringMatcher} for a path or a prefix in which a slash matches any run of C{/} and C{%2F}."""

    def __init__(self, path: str, *, is_prefix: bool) -> None:
        """Only the start of a very long path is compared, so that RE2 can compile the pattern."""
        self.path = path[:LENGTH_MAX]
        self.is_prefix = is_prefix or self.path != path
        rest = r"\C*" if self.is_prefix else ""  # in older Envoys, a dot matches no byte that is invalid in UTF-8
        super().__init__(safe_regex={"regex": slashes_pattern(self.path, SLASH) + rest})


def restricted_path(http: IntentionHTTPPermission | InstanceLevelRouteRateLimits | None) -> AnySlashes | None:
    """Return the matcher for all spellings of a restricted path; None if the literal matcher covers them."""
    if http is None or (not http.path_exact and http.path_prefix in ("", "/")):
        return None
    return AnySlashes(http.path_exact or http.path_prefix, is_prefix=not http.path_exact)


def slashes_pattern(path: str, slash: str) -> str:
    """
    Return a regular expression for a path, in which each run of slashes matches at least as many.

    A run that has only escaped slashes stays literal, so that a denial of C{/v1%2F} does not deny C{/v1/}.

    @param slash: the expression for one slash.
    """
    return "".join(
        slash * len(re.findall(SLASH, part)) + "+" if "/" in part else re.escape(part)
        for part in _RUN_OF_SLASHES.split(path)
    )
