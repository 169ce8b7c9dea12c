"""Undoing treats each intention as an object, although those of one destination are one config entry."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property

from txconsul.cli.commands.history.targets.base import States
from txconsul.cli.commands.history.targets.config_entries import EntryTarget
from txconsul.cli.commands.history.undo_outcomes import cannot_undo
from txconsul.cli.objects.differences import as_json
from txconsul.records.codec.apipath import api_path
from txconsul.records.hidden_fields import hide
from txconsul.records.history import INTENTIONS, Content

#: The sources of an entry, by their peers and names.
type _Sources = dict[tuple[str, str], Content]

_PATH = "/v1/connect/intentions"
#: The fields of a source that the API for intentions with IDs can write.
_FIELDS_WITH_ID = frozenset({"Name", "Action", "Description", "Type", "LegacyID", "LegacyMeta"})


class IntentionsTarget(EntryTarget):
    """The sources that a change has touched. The others stay as they are now, and the change's row may lack them."""

    @cached_property
    def _touched(self) -> set[tuple[str, str]]:
        old, new = _sources(self.before), _sources(self.after)
        return {key for key in old | new if _without_id(old.get(key, {})) != _without_id(new.get(key, {}))}

    def states(self) -> States:
        old, new, now = map(_other_fields, (self.before, self.after, self.present))
        if old == new and now:  # the change has not touched them, so later changes of them stay
            old = new = hide(INTENTIONS, now)
        before, after = self._part(old or new, self.before), self._part(new or old, self.after)
        if not now and old and new and old != new:
            return before, after, None
        return before, after, self._part(now or old or new, self.present)

    def _part(self, other_fields: Content, entry: Content | None) -> Content:
        return other_fields | {"Sources": [source for key, source in _sources(entry).items() if key in self._touched]}

    def comparable(self, state: Content) -> Content:
        return state | {"Sources": sorted(as_json(_without_id(source)) for source in state["Sources"])}

    def to_write(self, former: Content | None) -> Content | None:
        present = _sources(self.present)
        sources = {key: source for key, source in present.items() if key not in self._touched} | _sources(former)
        if not sources:
            return None
        # The sources that the row has get their former order, and the others keep their places.
        earlier = _sources(self.before)
        in_former_order = (key for key in earlier if key in sources)
        keys = [next(in_former_order) if key in earlier else key for key in present | sources if key in sources]
        return super().to_write(_other_fields(former or self.present) | {"Sources": [sources[key] for key in keys]})

    def _is_written_by_id(self, wanted: Content) -> bool:
        """Return whether the API for intentions with IDs has written the entry, and can write this state of it."""
        fits = wanted.keys() <= {"Kind", "Name", "Sources"} and all(
            source.keys() <= _FIELDS_WITH_ID for source in wanted["Sources"]
        )
        return fits and all("LegacyID" in source for source in (self.stored or wanted)["Sources"])

    def check(self, wanted: Content | None) -> Iterable[str]:
        with_meta = [source["Name"] for source in _sources(wanted).values() if source.get("LegacyMeta")]
        if wanted and with_meta and not self._is_written_by_id(wanted):
            raise cannot_undo(
                f"the intention for {as_json(with_meta[0])} would lose its Meta, since a config entry cannot have that."
                ' Write the entry without it, with "txconsul config write"'
            )
        return ()

    def validate(self, wanted: Content | None) -> None:
        super().validate(wanted and wanted | {"Sources": [one | {"LegacyMeta": None} for one in wanted["Sources"]]})

    def write(self, wanted: Content | None) -> bool:
        if not (wanted and self._is_written_by_id(wanted)):
            return super().write(wanted)
        by_name = _sources(self.stored)
        unwanted = {source["LegacyID"]: source for source in by_name.values()}
        for key, source in _sources(wanted).items():
            stored = unwanted.pop(by_name.get(key, source).get("LegacyID"), {})  # it may have another name now
            if _without_id(source) != _without_id(stored):
                self._write_by_id(source, stored.get("LegacyID", ""))
        for id in unwanted:
            self.datacenter.request("DELETE", api_path(_PATH, id)).read()
        return True

    def _write_by_id(self, source: Content, id: str) -> None:
        """Update an intention, or create one if the ID is empty. A config entry would drop the IDs of all."""
        body = {"SourceName": source["Name"], "DestinationName": self.id, "Action": source["Action"]}
        body |= {"Description": source.get("Description", ""), "Meta": source.get("LegacyMeta")}
        self.datacenter.request("PUT" if id else "POST", api_path(_PATH, id) if id else _PATH, body).read()


def _sources(entry: Content | None) -> _Sources:
    return {(source.get("Peer", ""), source["Name"]): source for source in (entry or {}).get("Sources", ())}


def _other_fields(entry: Content | None) -> Content:
    return {name: value for name, value in (entry or {}).items() if name != "Sources"}


def _without_id(source: Content) -> Content:
    """Return a source for a comparison. One that is created again gets another ID."""
    return {name: value for name, value in source.items() if name != "LegacyID"}
