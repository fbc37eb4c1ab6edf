name: Install tools
description: Installs the tools that the tests need in a Debian 12 container that has Rust 1.100.

inputs:
  peers-cache:
    description: Name of the cache for third-party programs. Leave it empty in a job that needs none.
    default: ""

runs:
  using: composite
  steps:
    # The checkout belongs to another user, so Git would not read the commits of earlier releases.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - run: |
        apt-get update
        apt-get install -y --no-install-recommends \
          iproute2 iptables libatomic1 nftables procps python3-venv util-linux
      shell: bash
    # This Node only launches the one that Patina bundles.
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache: false
    # This also installs micromamba, which provides some of the third-party programs.
    - uses: ./.github/actions/install-gcc
    # A library's file name contains the hash of its sources, so an older cache is safe to restore.
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cache/patina/*.so*
          ~/.cache/patina/http3
          ~/.npm
        key: native-${{ runner.arch }}-${{ hashFiles('package-lock.json', 'scripts/setup/*', 'proxy/**/native/*', 'replica/**/native/*') }}
        restore-keys: native-${{ runner.arch }}-
    - if: inputs.peers-cache != ''
      uses: actions/cache@v5
      with:
        path: |
          ~/.cache/patina/peers
          ~/.cache/go-build
        key: ${{ inputs.peers-cache }}-${{ runner.arch }}-${{ hashFiles('tests/support/peer-catalog.ts', 'tests/**/*.go', 'tests/**/go.sum') }}
