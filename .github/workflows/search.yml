# Runs `make search` every week, with new seeds. The end of a failed job's output has the commands that repeat its findings.
name: Search

on:
  schedule:
    - cron: "17 2 * * 3"
  workflow_dispatch:
    inputs:
      minutes:
        description: For how long the suites take turns
        type: number
        default: 120

permissions:
  contents: read

jobs:
  stages:
    strategy:
      fail-fast: false
      matrix:
        stages:
          # These take turns for the given time.
          - simulator differential damage sim-repair soak sim-operator power-cuts permissions sim-paired sim-slow-links model-checker
          # These run to their end.
          - test-stress test-browser-slow
          - slow
          - sim-seeds sim-model
    runs-on: ubuntu-latest
    # ci.yml explains the container and the checkout.
    container:
      image: python:3.15-bookworm
      options: --privileged --init --volume /dev:/dev # for new loop devices
    timeout-minutes: 360
    env:
      MINUTES: ${{ inputs.minutes || 120 }}
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: make peers
      - run: make search ARGS='--only ${{ matrix.stages }}'
      - if: always()
        uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: logs-${{ strategy.job-index }}
          path: dist/release
