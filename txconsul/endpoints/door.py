"""The former place of L{txconsul.door.dispatcher.Door}."""

from __future__ import annotations

import warnings

from txconsul.door import dispatcher


def __getattr__(name: str) -> type[dispatcher.Door]:
    if name != "Door":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    warnings.warn(f"{__name__}.Door is deprecated; import it from {dispatcher.__name__}", DeprecationWarning, 2)
    return dispatcher.Door
