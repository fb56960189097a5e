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
  check:
    runs-on: ubuntu-latest
    # The end-to-end tests unpack the Consul of Debian.
    container:
      image: node:24-bookworm
      # The test hosts need namespaces and cgroups.
      options: --privileged --cgroupns=host
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Install what the tests need
        run: apt-get update && apt-get install --yes --no-install-recommends python3-venv
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
      - name: Keep the logs of the end-to-end tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: e2e-logs
          path: .drover/e2e-logs
          include-hidden-files: true
          if-no-files-found: ignore
