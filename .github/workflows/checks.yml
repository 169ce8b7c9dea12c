# README's two commands, lint, types, the tests with real processes, and the slow ones.
# They need nothing beside the checkout.
# docs/internals/ci.md describes these stages and the others.
name: Checks

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        stage: [readme, basic, lint, types]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the stage "readme" also installs from a clone of this checkout
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - if: matrix.stage == 'lint'
        uses: actions/setup-node@v5
        with:
          node-version: "26"
      - if: matrix.stage == 'lint'
        run: script/npm-packages
      # With CI=true, the tests that are skipped without Consul's recordings would count as failed.
      - run: CI=false .ci/run ${{ matrix.stage }}

  # The scripts that install the tests' programs need Debian and root. Some tests make network namespaces.
  long:
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    container:
      image: node:26-bookworm
      options: --init --privileged
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        stage: [real, interop, mesh, browser, released, example, slow, searches, long, planted, tiny]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: git config --global --add safe.directory "$PWD"
      - if: contains(fromJSON('["real", "interop", "mesh", "browser", "example", "long"]'), matrix.stage)
        run: script/debian-packages
      - if: contains(fromJSON('["interop", "browser", "long"]'), matrix.stage)
        run: script/npm-packages
      - if: contains(fromJSON('["interop", "mesh", "long"]'), matrix.stage)
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - if: contains(fromJSON('["interop", "mesh", "long"]'), matrix.stage)
        run: script/conda-packages
      - run: CI=false .ci/run ${{ matrix.stage }}
