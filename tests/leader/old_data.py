"""Data in the forms in which older releases of Consul have stored it."""

from hashlib import sha256
from typing import Any

from msgspec.structs import replace

from txconsul.records.codec.gomsgpack import encode, unpack
from txconsul.records.command import Command
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.mesh.intentions import Intention
from txconsul.state.store import Store

#: The IDs of the built-in CA's key with the default settings, in a primary datacenter.
OLD_KEY_IDS = (sha256(b",,true").digest().hex(":"), ",")


def intention_id(number: int) -> str:
    """Return the ID of the intention at this position."""
    return f"{number:08}-0000-4000-8000-000000000000"


def add_intentions(store: Store, *intentions: str) -> None:
    """
    Give the next snapshot of a store intentions from before 1.9.

    @param intentions: such as C{web db deny}. A name may follow a namespace and a slash.
    """
    records: list[Any] = []
    for number, text in enumerate(intentions):
        source, destination, action = text.split()
        source_ns, _, source_name = source.rpartition("/")
        destination_ns, _, destination_name = destination.rpartition("/")
        intention = Intention(
            id=intention_id(number),
            source_ns=source_ns or "default",
            source_name=source_name,
            destination_ns=destination_ns or "default",
            destination_name=destination_name,
            action=action,
            source_type="consul",
            meta={"team": "a"},
            create_index=1,
            modify_index=1,
        )
        records.append(unpack(encode(intention)))
    store.tables.preserved[int(Command.INTENTION)] = records
    if "intention-format" in store.tables.metadata.rows:
        store.tables.metadata.remove("intention-format")


def add_default_protocol(store: Store) -> None:
    """Store C{proxy-defaults} with the protocol C{http} only in its C{Config}."""
    entry = ProxyConfigEntry(kind="proxy-defaults", name="global", config={"protocol": "http"}, modify_index=1)
    store.tables.config_entries.put((entry.KIND, entry.name), entry)


def move_key(store: Store, id: str) -> None:
    """Give the only state of the built-in CA another ID."""
    table = store.tables.ca_builtin
    (state,) = table.rows.values()
    table.remove(state.id)
    table.put(id, replace(state, id=id))
