"""Limits a failure to one resource of a proxy's configuration, so that the others are still updated."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import wraps
from typing import NamedTuple, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


class Omitted(NamedTuple):
    """
    Stands for a resource, or a part of one, that Envoy does not get.

    @ivar why: for the log.
    """

    why: str


#: The name of a resource, and its message.
Resource = tuple[str, bytes | Omitted]
#: Resources, and None for each step of long work between them.
ResourceSteps = Iterator[Resource | None]


def omit_on_error(build: Callable[P, T]) -> Callable[P, T | Omitted]:
    """
    Decorate a function that builds a resource from configured values, which may be invalid.

    A fault of ours also costs only that resource, since it must not hold back new intentions. It is logged as ours.
    """

    @wraps(build)
    def wrapper(*arguments: P.args, **keywords: P.kwargs) -> T | Omitted:
        try:
            return build(*arguments, **keywords)
        except (ArithmeticError, LookupError, ValueError) as error:
            return Omitted(f"invalid value: {error}")
        except (AttributeError, TypeError) as error:
            return Omitted(f"internal error in {build.__module__}.{build.__name__}: {error!r}")

    return wrapper
