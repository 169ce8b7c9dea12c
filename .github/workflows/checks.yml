# README's two commands, lint and types. They need nothing beside the checkout.
# docs/contributing.md describes these stages and the others.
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
      # README's commands use the system's Python.
      - if: matrix.stage == 'readme' || matrix.stage == 'basic'
        run: sudo script/python-packages
      - if: matrix.stage == 'lint' || matrix.stage == 'types'
        uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - if: matrix.stage == 'lint'
        run: script/npm-packages
      # With CI=true, the tests that are skipped without Consul's recordings would count as failed.
      - run: CI=false .ci/run ${{ matrix.stage }}
