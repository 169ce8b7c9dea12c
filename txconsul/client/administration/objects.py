"""
Objects of the HTTP API that can be read, changed and written back.

The agent's own records are not used: they drop the fields that they do not declare.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Self

import msgspec

from txconsul.client.errors import ClientError
from txconsul.client.reads import ResultList, age_of, with_age
from txconsul.net.http_client.response import Response


def _json_name(name: str) -> str:
    return "".join("ID" if word == "id" else word.title() for word in name.split("_"))


class APIObject(msgspec.Struct, kw_only=True, rename=_json_name):
    """
    The base of such objects.

    @ivar other: the fields without an attribute, by their names in the HTTP API. They are written back.
    """

    other: dict[str, Any] = msgspec.field(default_factory=dict, name="_other")

    @classmethod
    def _from_json(cls, fields: dict[str, Any]) -> Self:
        result = msgspec.convert({name: value for name, value in fields.items() if value is not None}, cls)
        result._keep_other(fields)
        return result

    def _keep_other(self, fields: dict[str, Any]) -> None:
        declared = self._declared()
        self.other = {name: value for name, value in fields.items() if name not in declared}
        for name, value in declared.items():
            for position, item in enumerate(value if isinstance(value, list) else ()):
                if isinstance(item, APIObject):
                    item._keep_other(fields[name][position])

    def _declared(self) -> dict[str, object]:
        pairs = zip(self.__struct_encode_fields__, msgspec.structs.astuple(self), strict=True)
        return {name: value for name, value in pairs if name != "_other"}


def encode(value: object) -> bytes:
    """Return the body of a request. Empty attributes of an L{APIObject} are left out."""

    def fields(one: object) -> dict[str, object]:
        if not isinstance(one, APIObject):
            raise TypeError(f"a {type(one).__name__} cannot be sent as JSON")
        return one.other | {name: value for name, value in one._declared().items() if value}

    return json.dumps(value, default=fields).encode()


def decode[T](response: Response, convert: Callable[[Any], T]) -> T:
    """Convert the JSON of a response. @raise ClientError: it has another form."""
    try:
        return convert(response.json())
    except (ValueError, TypeError, KeyError, AttributeError, msgspec.ValidationError) as error:
        raise ClientError(f"the agent's response has an unexpected form: {type(error).__name__}: {error}") from None


def decode_list[T](response: Response, convert: Callable[[Any], T]) -> ResultList[T]:
    """Convert each item of a response; see L{decode}."""
    return with_age(decode(response, lambda items: ResultList(map(convert, items or ()))), age_of(response))
