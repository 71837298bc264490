# Runs `make test-sanitized` when mypy, which contains the compiler, or our use of it changes.
name: Compiler

on:
  push:
    branches: [main]
    paths: [requirements/compile.lock, "scripts/package/compile*"]
  pull_request:
    paths: [requirements/compile.lock, "scripts/package/compile*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  sanitized:
    runs-on: ubuntu-latest
    # ci.yml explains the container and the first steps.
    container:
      image: python:3.15-bookworm
      options: --init
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make test-sanitized
