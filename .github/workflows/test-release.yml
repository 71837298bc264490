# Runs the release check, `make test-release`. Start it by hand on the final source, before the tag.
name: Release check

on:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stages:
    runs-on: ubuntu-latest
    # ci.yml explains the container and the checkout.
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /dev:/dev # for new loop devices
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: make test-release
      - if: always()
        uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: logs
          path: dist/release
