name: Install GCC
description: Puts GCC 16 on the PATH, with a sysroot for glibc 2.34. On x86-64, it adds the cross compiler for arm64.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - run: |
        scripts/install-gcc.sh /opt/gcc ${{ runner.arch == 'X64' && '--cross' || '' }}
        echo /opt/gcc/bin >>"$GITHUB_PATH"
      shell: bash
