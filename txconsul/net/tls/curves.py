"""
Limits the curves for the key exchange of TLS. OpenSSL has the same names for them as Consul.

pyOpenSSL has no method for a list of curves, so this uses its private names. It comes with the OpenSSL of
C{cryptography}, which may differ from that of the module C{ssl}. OpenSSL has X25519MLKEM768 since 3.5.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import cache
from typing import Any

from OpenSSL import SSL
from twisted.logger import Logger

from txconsul.net.tls.certificates import TLSUnusable

_log = Logger("txconsul.net")


def curves_problem(curves: Sequence[str]) -> str:
    """Why none of these curves can be used; empty if one can, or if there is no limit."""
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
def _is_available(curve: str) -> bool:
    if _set_list(SSL.Context(SSL.TLS_METHOD), curve):
        return True
    _log.warn("TLS does not use the curve {curve}: {library} lacks it", curve=curve, library=_library())
    return False


def _set_list(context: Any, names: str) -> bool:
    binding: Any = sys.modules.get("OpenSSL._util")
    try:
        is_set = bool(binding.lib.SSL_CTX_set1_curves_list(context._context, names.encode()))
        binding.lib.ERR_clear_error()  # or the next call of OpenSSL would seem to have failed
    except AttributeError:
        return False
    return is_set


def _library() -> str:
    return f"pyOpenSSL with {SSL.OpenSSL_version(SSL.OPENSSL_VERSION).decode()}"
