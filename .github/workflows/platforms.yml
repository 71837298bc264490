# Runs `make test-platforms` every week, and when a file changes that concerns other systems in particular.
name: Platforms

on:
  schedule:
    - cron: "17 2 * * 0"
  push:
    branches: [main]
    paths:
      - .github/actions/**
      - .github/workflows/platforms.yml
      - Makefile
      - deploy/**
      - pyproject.toml
      - requirements/**
      - scripts/*.sh
      - scripts/package/**
      - src/kvorum/runtime/system/**
      - tests/release_runner/stages.mk
      - tests/system/deploy/**
      - tests/system/ecosystem/**
      - tests/system/faults/network/**
      - tests/system/platforms/**
  workflow_dispatch:

permissions:
  contents: read

# A run takes hours, so of the pushes that arrive meanwhile only the last is tested.
concurrency: platforms

jobs:
  stages:
    strategy:
      fail-fast: false
      matrix:
        # A job may last six hours, which is too short for all stages together.
        stages:
          - test-portable test-windows test-long
          - test-arm64 test-deb
          - test-machines
          - test-network test-kubernetes test-helm
          - ecosystem
          - test-hosts
    runs-on: ubuntu-latest
    # ci.yml explains the container and the checkout.
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /dev:/dev # for new loop devices
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/local/.ghcup:/unused/haskell
        - /usr/share/dotnet:/unused/dotnet
        - /usr/share/swift:/unused/swift
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - if: matrix.stages == 'ecosystem'
        uses: dtolnay/rust-toolchain@3c5f7ea28cd621ae0bf5283f0e981fb97b8a7af9 # master
        with:
          toolchain: stable
      - name: Install a newer Java and Node.js than Debian's
        if: matrix.stages == 'ecosystem'
        run: |
          micromamba create -y -p /opt/languages -c conda-forge openjdk=25 maven nodejs=26
          echo /opt/languages/bin >>"$GITHUB_PATH"
      - run: apt-get install -y buildah postgresql qemu-system-x86 qemu-user qemu-utils wine
      - run: ls -d /usr/lib/postgresql/*/bin >>"$GITHUB_PATH"
      # The guests need 20 GB, but a runner promises only 14. Its preinstalled SDKs are on the same disk.
      - name: Make room for the guests
        if: matrix.stages == 'test-hosts'
        run: |
          find /unused -mindepth 2 -delete
          free=$(df --block-size=1G --output=avail . | tail -n 1)
          [ "$free" -ge 20 ] || { echo "::error::test-hosts needs 20 GB of disk, but only $free GB are free."; exit 1; }
      - run: make test-platforms ARGS='--only peers ${{ matrix.stages }}'
      - if: always()
        uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: logs-${{ strategy.job-index }}
          path: dist/release
