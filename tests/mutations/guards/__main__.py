"""
Change each condition that grants, refuses or filters, and print the changes for which no test fails.
"""

import os
import shutil
import socket
import subprocess
import sys
from argparse import SUPPRESS, ArgumentParser, Namespace
from pathlib import Path
from tempfile import TemporaryDirectory

from tests import ROOT
from tests.mutations.guards import scope
from tests.mutations.guards.conditions import Mutant, Probed
from tests.mutations.guards.results import Results
from tests.mutations.guards.running import import_product
from tests.mutations.guards.search import Search, is_near, usable_modules
from tests.real.isolation import ISOLATED

_NO_NAMESPACE = (
    "Mutants switch off the guards against outside addresses, so they run only in a network namespace without a route"
    " out. None could be made: use Linux with unshare and ip, and allow user namespaces."
)
#: With huge pages, a fork takes half the time.
_VARIABLES = {
    "PYTHONHASHSEED": "0",
    "PYTHONMALLOC": "malloc",
    "GLIBC_TUNABLES": "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=67108864",
}


def _options() -> Namespace:
    parser = ArgumentParser(prog="tox -e mutate --", description=__doc__)
    add = parser.add_argument
    add("paths", nargs="*", metavar="PATH", help="files or folders; by default what changed since the last release")
    add("--declared", action="store_true", help="take the declared code that decides who may do what, within PATH")
    add("--guards", action="store_true", help="take what changed in that code since the last release")
    add("--since", default="", metavar="COMMIT", help="take what changed since this commit, within PATH")
    add("--tests", nargs="+", metavar="PATH", help="use only these files or folders of tests")
    add("--seconds", type=float, default=float("inf"), help="give up a mutant after this much CPU time of tests")
    add("--report", action="store_true", help="print the stored results, and run nothing")
    add("--results", type=Path, default=Path("build/mutate.jsonl"), help="the file of results (%(default)s)")
    add("--original", type=Path, help=SUPPRESS)  # the folder of which this one is a copy
    return parser.parse_args()


def _run_in_copy() -> int:
    """Run this program again in a copy of the project, without a network and without the user's environment."""
    if shutil.which(ISOLATED[0]) is None or subprocess.run([*ISOLATED, "true"]).returncode:
        sys.exit(_NO_NAMESPACE)
    with TemporaryDirectory(prefix="mutate") as home:
        copy, temporary = Path(home, "copy"), Path(home, "tmp")
        temporary.mkdir()
        unneeded = shutil.ignore_patterns(".*", "build", "venv", "_trial_temp*")
        shutil.copytree(ROOT, copy, ignore=unneeded, symlinks=True)
        environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(copy), "HOME": home, "TMPDIR": str(temporary)}
        command = [*ISOLATED, sys.executable, "-m", __package__, "--original", str(ROOT), *sys.argv[1:]]
        return subprocess.run(command, cwd=copy, env=environment | _VARIABLES).returncode


def _choose(options: Namespace, modules: dict[str, Probed]) -> list[Mutant]:
    """Return the mutants that the options ask for, and add their modules to C{modules}."""
    paths = scope.files(ROOT, [ROOT / path for path in options.paths])
    declared = [mutant for path in paths or modules if path in modules for mutant in modules[path].mutants]
    if options.guards:
        names = {mutant.name for mutant in scope.changed_since_release(options.original or ROOT, options.since)}
        return [mutant for mutant in declared if mutant.name in names]
    if options.declared:
        return declared
    takes_all = paths and not options.since
    changed = [] if takes_all else scope.changed_since_release(options.original or ROOT, options.since)
    changed = [mutant for mutant in changed if not paths or mutant.path in paths]
    for path in paths if takes_all else {mutant.path for mutant in changed}:
        modules[path] = Probed(path, (ROOT / path).read_text(), only_permissions=False)
    return [mutant for path in paths for mutant in modules[path].mutants] if takes_all else changed


def _search(options: Namespace, modules: dict[str, Probed], mutants: list[Mutant], results: Results) -> None:
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit(_NO_NAMESPACE)
    import_product(ROOT, modules)
    search = Search(mutants, {one.place for module in modules.values() for one in module.mutants}, results)
    tests = usable_modules()
    if options.tests:
        tests = [path for path in scope.files(ROOT, [ROOT / path for path in options.tests]) if "/test_" in path]
    sources = {mutant.path for mutant in mutants}
    near = [path for path in tests if options.tests or any(is_near(source, path) for source in sources)]
    search.add_tests(near)
    search.try_mutants(min(0.3, options.seconds))
    search.add_tests(path for path in tests if path not in near)
    for seconds in sorted({min(seconds, options.seconds) for seconds in (2, 10, options.seconds)}):
        search.try_mutants(seconds)


def main() -> int:
    """Run the check, and return 1 if a mutant is neither killed nor explained."""
    options = _options()
    if not options.original and not options.report:
        return _run_in_copy()
    modules = scope.declared(ROOT)
    mutants = _choose(options, modules)
    results = Results((options.original or ROOT) / options.results)
    if not options.report:
        _search(options, modules, mutants, results)
    print(results.report(mutants))
    return 1 if results.alive(mutants) else 0


if __name__ == "__main__":
    sys.exit(main())
