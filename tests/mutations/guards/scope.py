"""Declares the code that decides who may do what, and finds the mutants of a run."""

import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.mutations.guards.conditions import Mutant, Probed

#: The code that decides who may do what, as patterns below C{txconsul}. All its conditions are mutated.
DECIDING = (
    "*/secure",
    "api/*/secure",
    "state/replacement.py",
    "state/secure.py",
    "configuration/secured.py",
    "agent/protection",
    "acl",
    "door",
    "api/methods/acl",
    "agent/local/permissions.py",
    # The caches of tokens.
    "agent/tokens",
    # The auth methods.
    "providers/auth_methods.py",
    "providers/jwt_*.py",
    "providers/kubernetes.py",
    "providers/oidc",
    "agent/auto_config/authorizer.py",
    # The signing of certificates.
    "connect/ca/agents_authority.py",
    "connect/ca/known_datacenters.py",
    "connect/ca/leaf_signing_requests.py",
    "connect/ca/signing.py",
    "connect/ca/spiffe.py",
    "api/methods/mesh/ca.py",
    # The dropping of old roots, which locks out their certificates.
    "agent/lockout",
    "agent/cache/leaves/leaf_certificates.py",
    "client/mesh/credentials.py",
    "client/mesh/dialing.py",
    "client/mesh/lockout.py",
    "client/mesh/upstream_connections.py",
    "connect/ca/root_records.py",
    "leader/mesh/ca.py",
    "leader/mesh/root_*.py",
    "leader/mesh/secondary_ca.py",
    "leader/restore.py",
    "leader/restored_ca.py",
    # The verdicts of intentions, in Envoy and in Python services.
    "connect/rbac",
    "client/mesh/admission.py",
    "client/mesh/rules.py",
    "client/web/guarded_app.py",
    # Where the link of a datacenter that only dials out may lead.
    "agent/dial_out/hello_relay.py",
    "agent/dial_out/instances.py",
    "agent/dial_out/mesh_check.py",
    # Who may connect to local ports, and which addresses callers get.
    "agent/dial_out/port_address.py",
    "agent/dial_out/reachable.py",
    "agent/dial_out/relayed_datacenters.py",
    # Who may report and read observed calls.
    "api/methods/mesh/calls.py",
    "features/calls/catalog.py",
    "features/calls/conditions.py",
    "features/calls/listing.py",
    "features/calls/programs.py",
    "features/calls/rehearsal.py",
    "features/envoy/call_logs.py",
    # What the history shows to whom.
    "api/methods/history",
    "api/methods/kv/event_walker.py",
    "api/methods/kv/history.py",
    "records/hidden_fields.py",
    # The ports of a first server.
    "agent/lifecycle/loopback_mark.py",
    "assembly/twist_process.py",
    # Who may open a control connection, use a server's name, and ask for a target.
    "agent/dial_out/accepting.py",
    "agent/dial_out/names.py",
    "agent/dial_out/tickets.py",
    "agent/dial_out/ways.py",
    # The verification of TLS peers.
    "net/tls/certificates.py",
    "net/tls/chains.py",
    "net/tls/client.py",
    "net/tls/contexts.py",
    "net/tls/names.py",
    "net/tls/sessions.py",
    "agent/certificates/acceptance.py",
    "agent/certificates/internal_tls.py",
    "agent/certificates/mutual_tls.py",
)
#: Code with other jobs, of which only the checks of permissions are mutated.
CHECKING_PERMISSIONS = ("agent", "api", "assembly", "features")


def files(root: Path, paths: Iterable[Path]) -> list[str]:
    """Return the Python files at or below these paths, relative to C{root}."""
    found = [file for path in paths for file in (sorted(path.rglob("*.py")) if path.is_dir() else [path])]
    return list(dict.fromkeys(file.relative_to(root).as_posix() for file in found))


def declared(root: Path) -> dict[str, Probed]:
    """Return the modules of the two lists by their paths."""

    def sources(patterns: Iterable[str]) -> dict[str, str]:
        paths = [path for pattern in patterns for path in sorted((root / "txconsul").glob(pattern))]
        return {path: (root / path).read_text() for path in files(root, paths)}

    modules = {path: Probed(path, text, only_permissions=False) for path, text in sources(DECIDING).items()}
    for path, text in sources(CHECKING_PERMISSIONS).items():
        if path not in modules and ("authorizer" in text or "PermissionDenied" in text):
            modules[path] = Probed(path, text, only_permissions=True)
    return modules


def changed_since_release(root: Path, release: str = "") -> list[Mutant]:
    """
    Return the mutants that a release did not have in a function of the same name, in whichever file.

    @param release: its commit; by default, that of the last release.
    """

    def git(*arguments: str) -> str:
        return subprocess.run(["git", *arguments], cwd=root, check=True, capture_output=True, text=True).stdout

    def changed(kinds: str) -> list[str]:
        return git("diff", "--name-only", "--no-renames", f"--diff-filter={kinds}", release, "txconsul/*.py").split()

    release = release or git("log", "-1", "--format=%H", "-G^RELEASE_DATE", "txconsul/__init__.py").strip()
    old = {
        (mutant.function, mutant.change)
        for path in changed("DM")
        for mutant in Probed(path, git("show", f"{release}:{path}"), only_permissions=False).mutants
    }
    return [
        mutant
        for path in [*changed("AM"), *git("ls-files", "--others", "--exclude-standard", "txconsul/*.py").split()]
        for mutant in Probed(path, (root / path).read_text(), only_permissions=False).mutants
        if (mutant.function, mutant.change) not in old
    ]
