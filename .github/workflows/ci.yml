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
    # Debian 12 has etcd 3.4.23, which the tests of the v2 API compare Kvorum with, and Python 3.11.2.
    container:
      image: python:3.11-bookworm
      # The tests of deploy/ create private networks and mounts, and others need a process 1 that reaps orphans.
      options: --privileged --init
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade test runs an earlier release from the history.
          fetch-depth: 0
      # `make peers` builds etcd 3.6 and 3.7.
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      # `make peers` installs MinIO and Helm with it.
      - uses: mamba-org/setup-micromamba@v2
      # The checkout belongs to another user than the container's, and some tests clone it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
