name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full-tests:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    env:
      PATINA_LOST_THREADS: "1"
      PATINA_STORM: "1"
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # ci.yml explains the container and the checkout options.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/install-tools
        with:
          peers-cache: peers
      - run: npm run install:peers
      - run: npm run test:full -- --shard=${{ matrix.shard }}/${{ strategy.job-total }}

  network:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - run: npm run test:network -- --maxConcurrency=1
        env:
          PATINA_VISITORS_SEEDS: 1-20
      - run: npm run test:network -- tests/network/visitors -t seed --maxConcurrency=1
        if: ${{ !cancelled() }}
        env:
          PATINA_VISITORS_SEEDS: 1-5
          PATINA_VISITORS_VARIANTS: regions,upgrade

  sanitizers:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - run: npm run install:peers -- aioquic nginx quic-go
      - run: npm run test:sanitized
      # Each week has another seed. A failed case prints the command that repeats it.
      - run: npm run fuzz -- http --seed "$GITHUB_RUN_NUMBER" --cases 20000 --live 20000
      - run: npm run fuzz -- http2 --seed "$GITHUB_RUN_NUMBER" --cases 5000
      - run: npm run fuzz -- http3 --seed "$GITHUB_RUN_NUMBER" --cases 3000
      - run: npm run fuzz -- tenants --seed "$GITHUB_RUN_NUMBER"
      - run: npm run fuzz -- tenants-regions --seed "$GITHUB_RUN_NUMBER"
      - run: npm run fuzz -- tenants-forwarded --seed "$GITHUB_RUN_NUMBER"

  corrosion:
    env:
      # docs/reference/corrosion-compatibility.md names this commit.
      CORROSION_COMMIT: 0d0dd7a6
      PATINA_CORROSION_BIN: /usr/local/bin/corrosion
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - id: cache
        uses: actions/cache@v5
        with:
          path: ${{ env.PATINA_CORROSION_BIN }}
          key: corrosion-${{ runner.arch }}-${{ env.CORROSION_COMMIT }}
      - if: steps.cache.outputs.cache-hit != 'true'
        run: |
          apt-get install -y --no-install-recommends clang cmake libclang-dev mold
          git clone --filter=blob:none https://github.com/superfly/corrosion /tmp/corrosion
          cd /tmp/corrosion
          git checkout "$CORROSION_COMMIT"
          # Corrosion links the system's libraries, so it needs the system's compiler.
          PATH=/usr/bin:$PATH cargo build --locked -p corrosion
          install -s target/debug/corrosion "$PATINA_CORROSION_BIN"
      - run: npm run test:full -- tests/peers/corrosion/

  qemu:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - run: npm run test:qemu

  arm64-emulated:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - run: npm run test:arm64

  # Only real hardware has arm64's memory ordering.
  arm64-native:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - run: .ci/run test

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: npm audit --package-lock-only --omit=dev

  # npm audit does not cover the bundled runtime.
  latest-node:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-tools
      - run: npm run release -- --snapshot --this-platform --npm-only --require-latest-node
