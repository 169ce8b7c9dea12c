"""Check the errors of a store."""

from typing import Any

from twisted.internet.defer import Deferred

from txconsul.errors import TxconsulError


def refusal(case: Any, waited: Deferred[Any], *kinds: type[TxconsulError]) -> TxconsulError:
    """Return the error of a failed Deferred."""
    error: TxconsulError = case.failureResultOf(waited, *kinds).value
    return error
