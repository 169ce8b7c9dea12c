"""Undoing treats each intention as an object, although those of one destination are one config entry."""

from __future__ import annotations

from txconsul.cli.objects.datacenter_client import DatacenterClient
from txconsul.records.codec.apipath import api_path
from txconsul.records.hidden_fields import hide
from txconsul.records.history import INTENTIONS, Content

#: The sources of an entry, by their peers and names.
type _Sources = dict[tuple[str, str], Content]

_PATH = "/v1/connect/intentions"


def _sources(entry: Content | None) -> _Sources:
    return {(source.get("Peer", ""), source["Name"]): source for source in (entry or {}).get("Sources", ())}


def _other_fields(entry: Content | None) -> Content:
    return {name: value for name, value in (entry or {}).items() if name != "Sources"}


class ChangedIntentions:
    """Separates the sources that a change has touched from the others, which stay as they are now."""

    def __init__(self, before: Content | None, after: Content | None, present: Content | None) -> None:
        self._before, self._after, self._present = before, after, present
        old, new = _sources(before), _sources(after)
        self._touched = {key for key in old | new if old.get(key) != new.get(key)}

    def parts(self) -> tuple[Content, Content, Content | None]:
        """Return the entry before, after and now, each with only the touched sources."""
        old, new, now = map(_other_fields, (self._before, self._after, self._present))
        if old == new and now:  # the change has not touched them, so later changes of them stay
            old = new = hide(INTENTIONS, now)
        before, after = self._part(old or new, self._before), self._part(new or old, self._after)
        if not now and old and new and old != new:
            return before, after, None
        return before, after, self._part(now or old or new, self._present)

    def _part(self, other_fields: Content, entry: Content | None) -> Content:
        sources = [source for key, source in _sources(entry).items() if key in self._touched]
        if not have_ids(self._present):  # a write of the config entry has dropped these fields for good
            sources = [{name: value for name, value in one.items() if not name.startswith("Legacy")} for one in sources]
        return other_fields | {"Sources": sources}

    def whole(self, part: Content | None) -> Content | None:
        """Return the entry that has a part and the untouched sources; None if it has no source."""
        untouched = {key: source for key, source in _sources(self._present).items() if key not in self._touched}
        sources = _sources(part) | untouched
        in_order = [sources[key] for key in _sources(self._before) | sources if key in sources]
        return _other_fields(part or self._present) | {"Sources": in_order} if sources else None


def have_ids(entry: Content | None) -> bool:
    """Return whether the API for intentions with IDs has written all sources."""
    return all("LegacyID" in source for source in _sources(entry).values())


def write_by_id(datacenter: DatacenterClient, name: str, present: Content | None, wanted: Content | None) -> None:
    """Write intentions through the API that has created them. After a config entry, that API would refuse the name."""
    by_name = _sources(present)
    unwanted = {source["LegacyID"]: source for source in by_name.values()}
    for key, source in _sources(wanted).items():
        stored = unwanted.pop(by_name.get(key, source)["LegacyID"], None)  # by its own ID, it may have another name now
        if source != stored:
            body = {"SourceName": source["Name"], "DestinationName": name, "Action": source["Action"]}
            body |= {"Description": source.get("Description", ""), "Meta": source.get("LegacyMeta")}
            method, path = ("PUT", api_path(_PATH, stored["LegacyID"])) if stored else ("POST", _PATH)
            datacenter.request(method, path, body).read()
    for id in unwanted:
        datacenter.request("DELETE", api_path(_PATH, id)).read()
