"""
Envoy's own definitions of its messages, from the package C{xds-protos} (extra C{envoy-json}).

They are loaded in a thread, when the first proxy has a setting that may need them.

The package installs top-level packages such as C{envoy} and C{opentelemetry}, so it belongs in a virtual environment.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, partial
from importlib import import_module
from typing import Any

from twisted.internet.defer import Deferred

from txconsul.api.methods.mesh.envoy_customizations import is_json_setting, of_service
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.proxies.proxy_config import BOOTSTRAP_JSON
from txconsul.door.read_responses import ReadResponse
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.resources.envoy_json import LOADING, NOT_INSTALLED, EnvoyAPI, Place, describe
from txconsul.records.catalog.services import NodeService
from txconsul.storage.disk_thread import Worker


def envoy_api_for(queries: Queries, service: NodeService) -> EnvoyAPI:
    """Return Envoy's message definitions if a proxy's settings need them. The first call starts loading them."""
    extensions, settings = of_service(service)
    if any(extension.name == "builtin/property-override" for extension in extensions) or any(
        is_json_setting(name) and name.lower() not in BOOTSTRAP_JSON for name, _, _ in settings
    ):
        return queries.result("Envoy's API", partial(_load_once, queries.sources.worker)) or LOADING
    return NOT_INSTALLED


def _load_once(worker: Worker, index: int) -> Deferred[ReadResponse[EnvoyAPI]]:
    """A blocking query whose result never changes."""
    return Deferred() if index else worker.run(lambda: ReadResponse(index=1, value=load_envoy_api()))


@cache
def load_envoy_api() -> EnvoyAPI:
    """Import all messages of version 3. This blocks."""
    from importlib import metadata

    try:
        files = metadata.files("xds-protos") or ()
    except metadata.PackageNotFoundError:
        return NOT_INSTALLED
    try:
        for file in files:
            is_current = file.parts[0] == "envoy" and file.parent.name.startswith("v3")
            is_type = file.parts[:2] in (("xds", "type"), ("udpa", "type"))
            if file.name.endswith("_pb2.py") and (is_current or is_type):
                import_module(".".join(file.with_suffix("").parts))
        return _LoadedAPI()
    except OSError, MemoryError:  # this may pass, so it is not cached
        raise
    except Exception as error:  # such as a version of protobuf that is too old for it
        return EnvoyAPI(f"the library xds-protos cannot be loaded: {error!r}")


class _LoadedAPI(EnvoyAPI):
    """See L{EnvoyAPI}."""

    def __init__(self) -> None:
        from google.protobuf import descriptor_pool, json_format, message_factory

        super().__init__()
        self._pool: Any = descriptor_pool.Default()
        self._json = json_format
        self._class_of = message_factory.GetMessageClass

    def _new_message(self, place: Place) -> Any:
        descriptor = self._pool.FindMessageTypeByName(place[0])
        for name in place[1:]:
            descriptor = descriptor.fields_by_name[name].message_type
        return self._class_of(descriptor)()

    def encode_field(self, place: Place, name: str, value: object) -> tuple[str, bytes]:
        message = self._new_message(place)
        try:
            self._json.ParseDict({name: value}, message)
        except (self._json.ParseError, AttributeError, OverflowError, TypeError, ValueError) as error:
            raise BadSetting(f"{describe((*place, name))}: {str(error).splitlines()[0]:.300}") from None
        field_names = [field.name for field in message.DESCRIPTOR.fields if name in (field.name, field.json_name)]
        return (field_names or [name])[0], message.SerializeToString(deterministic=True)

    def patch_field(self, place: Place, data: bytes, path: Sequence[str], value: object) -> bytes:
        message = self._new_message(place)
        message.ParseFromString(data)
        try:
            _patch(message, path, value)
        except (OverflowError, TypeError, ValueError) as error:
            raise BadSetting(f"{describe((*place, *path))}: {error}") from None
        result: bytes = message.SerializeToString(deterministic=True)
        return result


def _patch(message: Any, path: Sequence[str], value: Any) -> None:
    name, *inner_path = path
    field = message.DESCRIPTOR.fields_by_name.get(name)
    if field is None:
        raise BadSetting(f"{message.DESCRIPTOR.name} has no field {name}")
    message_type = field.message_type
    if inner_path:
        if message_type is None or field.is_repeated or message_type.full_name == "google.protobuf.Any":
            raise BadSetting(f"a path cannot lead into {name}")
        if value is not None or message.HasField(name):
            _patch(getattr(message, name), inner_path, value)
        return
    message.ClearField(name)
    if value is None:
        return
    if message_type is None and field.is_repeated:
        getattr(message, name).extend(
            [_scalar(field, item) for item in (value if isinstance(value, list) else [value])]
        )
    elif message_type is None:
        setattr(message, name, _scalar(field, value))
    elif not field.is_repeated and isinstance(value, dict):
        getattr(message, name).SetInParent()
        for key, item in value.items():
            _patch(getattr(message, name), [key], item)
    elif message_type.file.name == "google/protobuf/wrappers.proto":
        _patch(getattr(message, name), ["value"], value)
    else:
        raise BadSetting(f"{name} cannot be set to {value!r:.60}")


def _scalar(field: Any, value: object) -> object:
    """JSON does not tell whole numbers from others."""
    is_whole = isinstance(value, float) and value.is_integer()
    return int(value) if isinstance(value, float) and is_whole and field.type != field.TYPE_DOUBLE else value
