name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "suites=$(.ci/run --list | jq --null-input --raw-input --compact-output '[inputs]')" >>"$GITHUB_OUTPUT"

  check:
    name: ${{ matrix.suite }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-latest
    # The end-to-end tests unpack the Consul of Debian.
    container:
      image: node:24-bookworm
      # The test hosts need namespaces, cgroups and loop devices.
      options: --privileged --cgroupns=host --volume /dev:/dev
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Install what the tests need
        run: apt-get update && apt-get install --yes --no-install-recommends python3-venv
      - uses: mamba-org/setup-micromamba@v2
      # A suite that is named runs whole, so the jobs together are `.ci/run all`.
      - run: .ci/run ${{ matrix.suite }}
      - name: Keep the logs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.suite }}
          path: |
            .drover/ci
            .drover/e2e-logs
          include-hidden-files: true
          if-no-files-found: ignore
