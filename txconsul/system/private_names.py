"""
Check for private names of libraries before they are used.

A few modules are faster with private names of Twisted and pyOpenSSL. Any release can remove them, so each of these
modules has a fallback on the public API.
"""

from __future__ import annotations

from twisted.logger import Logger

_log = Logger("txconsul.agent")


def has_private_names(owner: object, names: str, library: str, consequence: str) -> bool:
    """
    Return whether an object has some attributes, and log a warning if not.

    @param names: separated by spaces.
    @param library: the name of the distribution.
    @param consequence: what the fallback means for the operator.
    """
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
