"""The remedy for a snapshot that has records of a type that this release does not know."""

from txconsul.remedies.wording import manual


def move_through_api() -> str:
    """Return the steps that get the data out of such a snapshot."""
    return (
        "It is probably from a later release, or from Consul Enterprise. To move its data, write the keys with"
        " 'txconsul kv restore SNAPSHOT \"\"', and the other objects from 'txconsul snapshot decode SNAPSHOT': see "
        + manual("migrating.md", "If the snapshot is refused")
    )
