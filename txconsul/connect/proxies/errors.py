"""The one error for a user's invalid value. Any other exception of a builder is a fault of this program."""

from __future__ import annotations

from collections.abc import Callable


class BadSetting(ValueError):
    """A value of a registration or of a config entry is invalid. The message is for the user."""


def parsed[A, T](parse: Callable[[A], T], value: A) -> T:
    """
    Convert a user's value with a function from elsewhere, such as C{int}.

    @raise BadSetting: the function refuses it.
    """
    try:
        return parse(value)
    except (OverflowError, RecursionError, ValueError) as error:
        raise BadSetting(str(error)) from None
