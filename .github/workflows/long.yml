name: Long checks

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        shell: bash
        run: .ci/long --status | jq -Rnr '"names=\([inputs | split(" ")[0]])"' >>"$GITHUB_OUTPUT"

  check:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.names) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # The check of the chart makes namespaces.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # Steps build the previous release, and apply the manifests of earlier ones.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # No step needs the books, which .ci/tools demands with CI set.
      - run: env -u CI bash .ci/long ${{ matrix.step }}
