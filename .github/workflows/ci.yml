name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  stage:
    name: ${{ matrix.stages }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - stages: lint test
          - stages: e2e -- --shard=1/2
          - stages: e2e -- --shard=2/2
          - stages: peers
            peers-cache: peers
          - stages: interop network
            peers-cache: interop
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The third-party programs are pinned to Debian 12. Their tests and the network tests need root, and
    # create namespaces and mounts. Docker's storage cannot be on the container's overlay file system.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          # Some tests run earlier releases, which they extract from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/install-tools
        with:
          peers-cache: ${{ matrix.peers-cache }}
      - run: .ci/run ${{ matrix.stages }}

  # Branch protection needs only this check. GitHub treats a skipped job as passed, so it always runs.
  ci:
    needs: stage
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - run: test "$RESULT" = success
        env:
          RESULT: ${{ needs.stage.result }}
