"""What a sidecar makes of some intentions. The tests of rehearsals compare their results with that."""

from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.rules import IntentionRules
from txconsul.connect.ca.spiffe import ServiceID

PATHS = ("/a", "/b", "/c")


def allowed_paths(entries, source, destination, *, default_allows):
    """Return the paths on which a sidecar lets a caller in. Sources are listed by their precedence."""
    intentions = [
        {"SourceName": one["Name"], "DestinationName": name, **{key: one[key] for key in one.keys() - {"Name"}}}
        for name in (destination, "*")
        for one in entries[name]["Sources"]
    ]
    rules, caller = IntentionRules(destination, intentions, default_allows), ServiceID("a.consul", "dc1", source)
    return {path for path in PATHS if rules.sidecar_allows(caller, JudgedRequest(b"GET", path.encode(), b"", []))}
