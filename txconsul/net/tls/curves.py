"""
Limits the curves for the key exchange of TLS. OpenSSL has the same names for them as Consul.

pyOpenSSL has no method for a list of curves, so this uses its private names. It comes with the OpenSSL of
C{cryptography}, which may differ from that of the module C{ssl}. OpenSSL has X25519MLKEM768 since 3.5.
A release without these names cannot set a list at all.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import cache
from typing import Any

from OpenSSL import SSL
from twisted.logger import Logger

from txconsul.net.tls.certificates import TLSUnusable
from txconsul.net.tls.errors import clear_error_queue
from txconsul.records.config_entry.tls import curves_in_use

_UNKNOWN_RELEASE = "txconsul does not know this cryptography or pyOpenSSL. Upgrade txconsul, or install earlier ones"

_log = Logger("txconsul.net")


def chosen_curves(configured: Sequence[str] | None, min_version: str) -> tuple[str, ...]:
    """
    Return the configured curves, or the default for a minimum version.

    If the library cannot limit the curves, there is no default. A configured list stays, so that it is refused.
    """
    curves = curves_in_use(configured, min_version)
    return curves if configured or (curves and _can_limit()) else ()


def curves_problem(curves: Sequence[str]) -> str:
    """Why none of these curves can be used; empty if one can, or if there is no limit."""
    if curves and not _can_limit():
        return f"a list of curves cannot be set: {_UNKNOWN_RELEASE}"
    if not curves or [*filter(_is_available, curves)]:  # all are checked, so that each missing one is logged
        return ""
    return f"{_library()} has none of the curves {', '.join(curves)}: upgrade the packages cryptography and pyOpenSSL"


def limit_curves(context: SSL.Context, curves: Sequence[str]) -> None:
    """
    Allow only these curves in new connections. Those that OpenSSL lacks are left out.

    @param curves: the preferred one first; empty for OpenSSL's default.
    @raise TLSUnusable: none is left.
    """
    if problem := curves_problem(curves):
        raise TLSUnusable(problem)
    if curves and not _set_list(context, ":".join(filter(_is_available, curves))):
        raise TLSUnusable(f"{_library()} refuses the curves {', '.join(curves)}")


@cache
def _can_limit() -> bool:
    if _set_list(SSL.Context(SSL.TLS_METHOD), "P-256"):  # every OpenSSL has this curve
        return True
    _log.warn("TLS cannot be limited to some curves: {reason}", reason=_UNKNOWN_RELEASE)
    return False


@cache
def _is_available(curve: str) -> bool:
    if _set_list(SSL.Context(SSL.TLS_METHOD), curve):
        return True
    _log.warn("TLS does not use the curve {curve}: {library} lacks it", curve=curve, library=_library())
    return False


def _set_list(context: Any, names: str) -> bool:
    binding: Any = sys.modules.get("OpenSSL._util")
    try:
        is_set = bool(binding.lib.SSL_CTX_set1_curves_list(context._context, names.encode()))
    except AttributeError:
        return False
    clear_error_queue()
    return is_set


def _library() -> str:
    return f"pyOpenSSL with {SSL.OpenSSL_version(SSL.OPENSSL_VERSION).decode()}"
