# Runs the same scripts as a developer does: `.ci/run` for each change, and the parts of `.ci/long` weekly or on request.
#
# This workflow has not run on GitHub yet. It has only been checked with actionlint.
#
# Some tests need Linux 6.18.3 or later, and the part `servers` needs SQLite's logic tests (see CONTRIBUTING.md). A hosted runner may
# have neither, so those tests are deselected here. Before a release, run all of `.ci/long` on a machine that has both.
name: Check

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        script: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request') && '["run"]' ||
          '["long api", "long storage", "long aarch64", "long simulation fuzz", "long servers", "long torture packages", "long sequences"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100-bookworm
      # The tests need root, namespaces, FUSE and control groups. New loop devices appear only in the host's /dev.
      options: --privileged --init --cgroupns host
      volumes:
        - /dev:/dev
        # The container's own file system is an overlay, and the tests need a real one.
        - /var/tmp:/var/tmp
    env:
      PYTEST_ADDOPTS: -m "not new_kernel" -k "not test_sqllogictest"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          .ci/apt python3-pip
      - run: .ci/${{ matrix.script }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/logs
