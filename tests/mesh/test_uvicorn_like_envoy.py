"""An application under C{txconsul connect uvicorn} gets the same requests as one behind a real Envoy."""

from collections import Counter
from random import Random

from tests import SEED_BASE, tries
from tests.mesh.harness import MeshTestCase
from tests.mesh.harness.uvicorn import ECHO, RawCaller, start_uvicorn, wait_for_instance

#: Each round has other permissions.
ROUNDS, REQUESTS = tries(6), 60
METHODS = ("GET", "POST", "DELETE")
#: The parts of the paths of permissions, and the unusual ones that only requests have.
SEGMENTS = ("v1", "admin", "Admin", "a.b")
UNUSUAL = (
    "",
    ".",
    "..",
    "%2e",
    ".%2E",
    "%61dmin",
    "%7e",
    "..;",
    "a;b",
    "a%2Fb",
    "..%2f",
    "%5C",
    "a\\b",
    "%",
    "%%32%65",
)
UNUSUAL += (".;x", "..;x", "%2e.;", "..%3b", "admin;x", "a\\..;", "..;\\a", "...;")
UNUSUAL += ("%252e", "a%20b", "%00", "%c3%A4", *"\"<>^`{|}[]!$&'()*+,=:@~")
VALUES = ("blü", "blue", "Blue", "blue,green", "green", "")
PATTERNS = ("/v1/.*", ".*/admin", "/[a-z.]+", "(?i)/admin.*", r"/v\d(/.*)?")
NORMALIZATIONS = (
    {},
    {"MergeSlashes": True, "HeadersWithUnderscoresAction": "DROP_HEADER"},
    {"PathWithEscapedSlashesAction": "UNESCAPE_AND_FORWARD", "HeadersWithUnderscoresAction": "REJECT_REQUEST"},
    {"PathWithEscapedSlashesAction": "UNESCAPE_AND_REDIRECT", "MergeSlashes": True},
    {"PathWithEscapedSlashesAction": "REJECT_REQUEST"},
    {"InsecureDisablePathNormalization": True},
)


def random_path(rng, segments):
    return "/" + "/".join(rng.choice(rng.choice(segments)) for _ in range(rng.randint(1, 3)))


def random_header_match(rng):
    name = rng.choice(("x-colour", "X-Colour", "x-colour", "x_colour", ":authority", ":method", ":path"))
    kind = rng.choice(("Present", "Exact", "Prefix", "Suffix", "Contains", "Regex"))
    value = True if kind == "Present" else rng.choice(("blue", "green", "e", "web.example", "GET", "/v1"))
    if kind == "Regex":
        value = rng.choice((value, "bl..", "blü"))
    ignores_case = kind not in ("Present", "Regex") and rng.random() < 0.3
    return {"Name": name, kind: value, "Invert": rng.random() < 0.3, "IgnoreCase": ignores_case}


def random_permission(rng):
    kind = rng.choice(("PathExact", "PathPrefix", "PathPrefix", "PathRegex", ""))
    http = {kind: rng.choice(PATTERNS) if kind == "PathRegex" else random_path(rng, [SEGMENTS])[:9]} if kind else {}
    if rng.random() < 0.3:
        http["Methods"] = rng.sample(METHODS, 2)
    if not http or rng.random() < 0.3:
        http["Header"] = [random_header_match(rng) for _ in range(rng.randint(1, 2))]
    return {"Action": rng.choice(("allow", "deny")), "HTTP": http}


def random_request(rng):
    target = random_path(rng, [SEGMENTS, SEGMENTS, UNUSUAL]) + rng.choice(("", "", "/", "?a=/../%2f"))
    names = rng.choices(("x-colour", "X-COLOUR", "x_colour"), k=rng.randint(0, 2))
    return f"{rng.choice(METHODS)} {target}", *(f"{name}: {rng.choice(VALUES)}" for name in names)


def outcome(response):
    """Return the status, and the path that the application has seen or to which the caller is sent."""
    return response.status, response.json()["path"] if response.status == 200 else response.headers.get("location")


def is_judged_again(target):
    """Return whether a normalized path still has an escape, or several leading slashes."""
    return "%" in target.partition("?")[0] or target.startswith("//")


class ComparisonTests(MeshTestCase):
    def write_rules(self, number, rng):
        """Write random permissions. Only they allow the path that is returned."""
        marker = f"/round-{number}"
        permissions = [
            {"Action": "allow", "HTTP": {"PathExact": marker}},
            {"Action": "deny", "HTTP": {"PathPrefix": "/round-"}},
            *(random_permission(rng) for _ in range(rng.randint(1, 4))),
            *[{"Action": "allow", "HTTP": {"PathPrefix": "/"}}][: rng.randint(0, 2)],
        ]
        sources = [
            {"Name": rng.choice(("shop", "*")), "Permissions": permissions},
            {"Name": "other", "Action": "allow"},
        ]
        self.cluster.write(Kind="service-intentions", Name="web", Sources=sources)
        return marker, permissions

    def test_randomRequests(self):
        """
        Under random intentions, random requests get the same status and path from uvicorn as through Envoy. Only a path
        that still has an escape or leading C{//} after normalization may, rarely, be denied by uvicorn alone.
        """
        cluster, rng = self.cluster, Random(SEED_BASE)
        ours, _ = start_uvicorn(cluster, "web", ECHO, "--http=h11")
        envoy = cluster.service("web", "http").address
        wait_for_instance(cluster, "web", ours)
        caller = RawCaller(cluster, "shop")
        self.addCleanup(caller.close)
        differences, statuses = [], Counter()
        for number in range(ROUNDS):
            normalization = NORMALIZATIONS[number % len(NORMALIZATIONS)]
            cluster.write(Kind="mesh", HTTP={"Incoming": {"RequestNormalization": normalization}})
            marker, permissions = self.write_rules(number, rng)
            self.assertEventually(
                lambda marker=marker: (
                    caller.close() or [caller.request(one, f"GET {marker}").status for one in (envoy, ours)]
                ),
                [200, 200],
            )
            for request in (random_request(rng) for _ in range(REQUESTS)):
                expected, found = (outcome(caller.request(one, *request)) for one in (envoy, ours))
                is_stricter = expected[0] == 200 and found[0] == 403 and is_judged_again(expected[1])
                statuses["stricter" if is_stricter else expected[0]] += 1
                if found != expected and not is_stricter:
                    differences.append(f"{request}: {found} instead of {expected}; {normalization} {permissions[2:]}")
        self.assertEqual(differences[:5], [])
        self.assertGreater(min(statuses[200], statuses[403]), 10 * statuses["stricter"], statuses)
