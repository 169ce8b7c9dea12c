"""Compare recorded gossip with the messages that this program reads and writes."""

from typing import Any

from txconsul.swim.messages import ErrorMessage, Message, NodeState, User


def plain(value: Any) -> Any:
    """Convert a value of C{decoded}: strings become bytes, since the protocol does not distinguish them."""
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    if isinstance(value, dict) and set(value) == {"hex"}:
        return bytes.fromhex(value["hex"])
    return value


def fields(message: Message | ErrorMessage | NodeState) -> dict[str, Any]:
    """Return a message as C{{field name: value}}, without empty source fields."""
    if type(message) is User:
        return {"payload": message.payload}
    return {
        wire: plain(getattr(message, name))
        for name, wire in zip(message.__struct_fields__, message.__struct_encode_fields__, strict=True)
        if not (wire.startswith("Source") and not getattr(message, name))
    }


def node_fields(decoded: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of one member in a vector."""
    return {key: plain(value) for key, value in decoded.items() if key not in ("tags", "serf")}


def innermost(layer: dict[str, Any]) -> dict[str, Any]:
    """Return the last layer of a vector's C{decoded}: a compound, or a message."""
    while "inner" in layer and "parts" not in layer:
        layer = layer["inner"]
    return layer


def messages_of(layer: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the messages in a vector's C{decoded}, in order."""
    layer = innermost(layer)
    if "parts" in layer:
        return [one for part in layer["parts"] for one in messages_of(part)]
    if layer["type"] == "user":
        return [{"payload": plain(layer["payload"])}]
    return [{key: plain(value) for key, value in layer["body"].items()}]
