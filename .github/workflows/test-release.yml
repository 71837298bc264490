# Runs `make test-release` every week, so that the simulator keeps trying new seeds.
name: Release tests

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stages:
    strategy:
      fail-fast: false
      matrix:
        # A job may last six hours, which is too short for all stages together.
        stages:
          - docs test-types test-compiled test-debian test-newest test-sanitized test-pythons test-windows test-browser test-guides
          - test-long test-stress differential soak power-cuts damage
          - test-arm64 test-deb test-artifacts test-machines
          - test-network test-kubernetes test-helm ecosystem
          - slow
          - test-hosts
          - sim-seeds sim-model
    runs-on: ubuntu-latest
    # ci.yml explains the container and the first steps.
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /dev:/dev # for new loop devices
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - uses: dtolnay/rust-toolchain@stable
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y buildah debootstrap maven postgresql qemu-system-x86 qemu-user qemu-utils wine
      - run: apt-get install -y build-essential debhelper lintian python3-dev python3-venv
      - run: ls -d /usr/lib/postgresql/*/bin >>"$GITHUB_PATH"
      - run: make test-release ARGS='--only peers ${{ matrix.stages }}'
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ strategy.job-index }}
          path: dist/release
