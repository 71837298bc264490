# Builds the packages of a release, and attaches them to a draft of it. pyproject.toml has the options of cibuildwheel.
# A run that is started by hand only builds them.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  compiled:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: pipx run cibuildwheel==4.4.0 --output-dir dist
      - uses: actions/upload-artifact@v4
        with:
          name: compiled-${{ matrix.runner }}
          path: dist/*.whl

  # pip takes this wheel where no compiled one fits.
  interpreted:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: pipx run build --wheel --outdir dist
      - uses: actions/upload-artifact@v4
        with:
          name: interpreted
          path: dist/*.whl

  # A package fits only the release on which it was built.
  deb:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        system: ["debian:12", "debian:13", "ubuntu:24.04"]
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.system }}
    timeout-minutes: 60
    env:
      DEBIAN_FRONTEND: noninteractive
    steps:
      - run: apt-get update && apt-get install -y build-essential debhelper git python3-dev python3-venv
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version counts the commits
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make deb
      - run: apt-get install -y ./dist/kvorum_*.deb && /usr/lib/kvorum/bin/python3 -m kvorum.sim --seeds 0..4
      - uses: actions/upload-artifact@v4
        with:
          name: deb-${{ strategy.job-index }}
          path: dist/*.deb

  draft:
    if: github.event_name == 'push'
    needs: [compiled, interpreted, deb]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - name: Check that the tag names the version of the packages
        run: ls "dist/kvorum-${GITHUB_REF_NAME#v}-py3-none-any.whl"
      - run: gh release create "$GITHUB_REF_NAME" dist/*.whl dist/*.deb --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md."
        env:
          GH_TOKEN: ${{ github.token }}
