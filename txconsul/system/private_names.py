"""
Check for private names of libraries before they are used.

A few modules are faster with private names of Twisted and pyOpenSSL. Any release can remove or change them, so each of
these modules has a fallback on the public API, which it also uses with a release that was not tested.
"""

from __future__ import annotations

import re
from importlib import import_module

from twisted.logger import Logger

#: By library: its package, and the first two numbers of the release in C{.ci/constraints.txt}.
NEWEST_TESTED = {"Twisted": ("twisted", (26, 10)), "pyOpenSSL": ("OpenSSL", (26, 5))}

_log = Logger("txconsul.agent")


def _version_of(library: str) -> str:
    return str(import_module(NEWEST_TESTED[library][0]).__version__)


def is_tested(library: str) -> bool:
    """Return whether the installed release of a library is not newer than the tested one."""
    return tuple(map(int, re.findall(r"\d+", _version_of(library))[:2])) <= NEWEST_TESTED[library][1]


def has_private_names(owner: object, names: str, library: str, consequence: str) -> bool:
    """
    Return whether a library's release is tested and an object has some attributes, and log a warning if not.

    @param names: separated by spaces.
    @param library: the name of the distribution.
    @param consequence: what the fallback means for the operator.
    """
    if not is_tested(library):
        _log.warn(
            "{library} {version} is newer than txconsul knows, so only its public API is used. {consequence}."
            " Upgrade txconsul, or install an earlier {library}",
            library=library,
            version=_version_of(library),
            consequence=consequence,
        )
        return False
    missing = [name for name in names.split() if not hasattr(owner, name)]
    if missing:
        _log.warn(
            "This release of {library} lacks private names that txconsul uses, so its public API is used."
            " {consequence}. Upgrade txconsul, or install an earlier {library}: missing={missing}",
            library=library,
            consequence=consequence,
            missing=",".join(missing),
        )
    return not missing
