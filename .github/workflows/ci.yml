# Runs `.ci/run`, the same script that runs anywhere else.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    # Debian 12 has etcd 3.4.23, which the tests of the v2 API compare Kvorum with.
    container:
      image: python:3.15-bookworm
      # The tests of deploy/ create private networks and mounts, and others need a process 1 that reaps orphans.
      options: --privileged --init
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          # The upgrade test runs an earlier release from the history.
          fetch-depth: 0
      # `make peers` builds etcd 3.6 and 3.7.
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27"
          cache: false
      # `make peers` installs MinIO and Helm with it.
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      # The checkout belongs to another user than the container's, and some tests clone it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
