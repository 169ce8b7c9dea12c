"""
Refuses new names that servers could put into lower case differently.

Tables find nodes, services, checks, config entries and queries by their names in lower case. Which letters are capitals
depends on the version of Unicode: Consul 1.21 has 15, and Python 3.15 has 17, with 55 more. Two spellings with such a
letter would be one object at some servers and two at others. Unicode never changes the capitals that it has.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING
from unicodedata import category

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote

if TYPE_CHECKING:
    from txconsul.records.catalog.services import NodeService
    from txconsul.records.health import HealthCheck
    from txconsul.state.store import Store

#: The ranges that have the capitals of Unicode 15 and no later one, and the blocks of emoji, which will never have any.
_SETTLED = re.compile(
    "[\0-\u024f\u0370-\u0556\u10a0-\u10cd\u13a0-\u13f5\u1c90-\u1cbf\u1e00-\u1ffc\u2126-\u2183\u24b6-\u24cf\u2c00-\u2cf2"
    "\ua640-\ua7c9\ua7d0\ua7d6-\ua7d8\ua7f5\uff21-\uff3a\U00010400-\U00010595\U00010c80-\U00010cb2"
    "\U000118a0-\U000118bf\U00016e40-\U00016e5f\U0001e900-\U0001e921\U0001f000-\U0001faff]+"
)


def new_capital_problem(name: str) -> str:
    """Describe a name's capital that is newer than Unicode 15, or its character that may become one; empty for none."""
    for letter in () if name.isascii() else dict.fromkeys(_SETTLED.sub("", name)):
        if letter.lower() != letter or category(letter) == "Cn":
            return (
                f"The name {quote(name[:100])} has the character U+{ord(letter):04X}, which is so new in Unicode"
                " that servers can disagree about its lower case. Use another one"
            )
    return ""


def refuse_new_capitals(*names: str) -> None:
    """Raise L{InvalidRequest} if a name of an object that is not stored yet has a L{new_capital_problem}."""
    for problem in filter(None, map(new_capital_problem, names)):
        raise InvalidRequest(problem)


def validate_new_names(
    store: Store, node: str, service: NodeService | None = None, checks: Iterable[HealthCheck] = ()
) -> None:
    """Check the names that a write adds to the catalog. Those that are stored can be written again."""
    catalog = store.catalog
    if not node.isascii() and catalog.node(node)[1] is None:
        refuse_new_capitals(node)
    if service is not None and not (service.id.isascii() and service.service.isascii()):
        stored = catalog.service(node, service.id)
        if stored is None or stored.service != service.service:
            refuse_new_capitals(service.id, service.service)
    for check in checks:
        if not check.check_id.isascii() and catalog.check(node, check.check_id) is None:
            refuse_new_capitals(check.check_id)
