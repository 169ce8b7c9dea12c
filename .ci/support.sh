# How .ci/run runs its stages, and installs what they need.

# The same commit gives the same result: `tox -e search` tries other seeds and orders of sets.
unset TXCONSUL_SEED_BASE TXCONSUL_TRIES PYTHONDONTWRITEBYTECODE PYTHONPATH
export PYTHONHASHSEED=1 PIP_DISABLE_PIP_VERSION_CHECK=1
# pip splits this variable at spaces.
export PIP_CONSTRAINT=file://${PWD// /%20}/.ci/constraints.txt
# Python compiles the modules that are imported. Most of those that pip installs are not.
export PIP_COMPILE=false
# A test fails if txconsul makes a call that a library has deprecated; see tests/deprecations.py.
export TXCONSUL_TEST_DEPRECATIONS=1

# In a whole run, each stage is a process of its own, and this variable names the directory that they share.
whole_run=${TXCONSUL_CI_WORK:-}
venv=$PWD/.ci/venv

run_trial() { python -m twisted.trial -j2 --reporter=text --temp-directory="$work/trial-$stage" "$@"; }

low_priority() { renice -n 10 -p "$BASHPID" >/dev/null || true; }

# Return whether a file exists. If not, print a notice. In CI, that also ends the stage as failed.
is_there() {
  [ -e "$1" ] && return
  echo "missing: $2"
  [ "${CI:-}" != true ] || exit 1
  return 1
}

# End a stage that can do nothing without a file: as skipped, or in CI as failed.
skip_without() { is_there "$@" || { echo "skipped: it needs $2"; exit 0; }; }

# Install the extra "dev", and a copy of the tracked files. pip writes into the directory that it installs from.
install_tools() {
  local wanted
  wanted=$(python3 -V | cat - setup.cfg .ci/constraints.txt | cksum)
  if [ "$(cat "$venv/installed" 2>/dev/null)" != "$wanted" ]; then
    python3 -m venv --clear "$venv" || return
  elif [ -z "$whole_run" ]; then
    return 0
  fi
  mkdir -p "$work/source" && git ls-files -z | tar -c --null -T - -f - | tar -x -C "$work/source" -f - &&
    "$venv/bin/pip" install --quiet "$work/source[dev]" && echo "$wanted" >"$venv/installed"
}

# Run an installation once for all stages, with up to three tries. Other stages that need it wait.
install_once() (
  [ -z "$whole_run" ] || flock 9
  if [ ! -e "$work/$1.installed" ]; then
    # A service that a package starts must not inherit the lock.
    { "$2" || "$2" || "$2"; } 9>&-
    echo $? >"$work/$1.installed"
  fi
  [ "$(cat "$work/$1.installed")" = 0 ]
) 9>"$work/$1.lock"

# Provide "tools", and in CI the packages of "debian", "conda" or "npm". If that is impossible, the stage fails.
needs() {
  local what active
  for what; do
    if [ "$what" != tools ]; then
      [ "${CI:-}" != true ] || install_once "$what" "script/$what-packages"
    else
      # A single stage uses the checkout itself, and the active environment if that has the tools.
      [ -n "$whole_run" ] || export PYTHONPATH=$PWD
      active=$(dirname "$(command -v python3)")
      [ -z "$whole_run" ] && [ -f "$active/activate" ] && [ -x "$active/ruff" ] && continue
      install_once tools install_tools && PATH=$venv/bin:$PATH
    fi || { echo "the installation of $what has failed"; exit 1; }
  done
}

# Run the commands of a stage. If one fails, the stage has failed, but the later commands still run.
run_commands() (
  set -E
  export TXCONSUL_TEST_TIMES=$work/$stage.tests
  trap 'touch "$work/$stage.failed"' ERR
  "stage_$stage"
)

# Run a stage, and store its status and times.
run_stage() {
  local stage=$1 TIMEFORMAT='%0R %0U %0S'
  { time run_commands 2>&1; } 2>"$work/$stage.time"
  local status=$?
  [ ! -e "$work/$stage.failed" ] || status=1
  echo "$status $(tail -n 1 "$work/$stage.time")" >"$work/$stage.ended"
}

# Run stages, so many at a time. The output of each is printed when it has ended.
at_a_time() {
  printf '%s\n' "${@:2}" | tee -a "$work/stages" | TXCONSUL_CI_WORK=$work xargs -n 1 -P "$1" bash .ci/run >&3 3>&-
}

main() {
  if [ -n "$whole_run" ]; then
    work=$whole_run
    run_stage "$1" >"$work/$1.log" 2>&1
    flock "$work/stages" sh -c 'printf "\n==== %s\n" "$1"; cat "$2"' sh "$1" "$work/$1.log"
    exit 0
  fi
  local is_all=
  [ "$*" != all ] || { is_all=true; shift; }
  for name; do
    declare -F "stage_$name" >/dev/null && continue
    echo "There is no stage '$name'. Choose from:" $(compgen -A function stage_ | cut -d _ -f 2) >&2
    exit 2
  done
  work=$(mktemp -d) || exit
  trap 'rm -rf "$work"' EXIT
  head -n 1 /proc/stat >"$work/cpu-times" 2>/dev/null  # for the idle time, where the system reports it
  [ $# -gt 0 ] || usual_stages 3>&1
  [ -z "$is_all" ] || release_stages 3>&1
  for name; do
    echo "$name" >>"$work/stages"
    printf '\n==== %s\n' "$name"
    run_stage "$name" 2>&1 | tee "$work/$name.log"
  done
  python3 .ci/tally "$work" "$SECONDS"
}
