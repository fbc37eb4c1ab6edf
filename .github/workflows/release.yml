# Builds and publishes the release that a tag names. See docs/internals/releasing.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency: release-${{ github.ref }}

jobs:
  # This job runs third-party build scripts, so it has no permission to publish. It restores no cache, so
  # that every binary comes from the tagged sources.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The arm64 emulation creates namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install -y --no-install-recommends libatomic1 util-linux
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - uses: ./.github/actions/install-gcc
      - name: Check that the tag matches the version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: bin/patina --version
      - run: npm run release -- --require-latest-node
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME || github.repository_owner }}
          DEBEMAIL: ${{ vars.DEBEMAIL || format('{0}@users.noreply.github.com', github.repository_owner) }}
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: release/
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      # GitHub offers attestations to a private repository only with Enterprise Cloud.
      CAN_ATTEST: ${{ !github.event.repository.private || vars.ATTEST == 'true' }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: release
      - run: sha256sum --check SHA256SUMS
        working-directory: release
      - if: env.CAN_ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: release/SHA256SUMS
      - name: Name the image in lower case
        run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - id: metadata
        uses: docker/metadata-action@v6
        with:
          images: ${{ env.IMAGE }}
          tags: type=semver,pattern={{version}}
      - id: image
        uses: docker/build-push-action@v7
        with:
          context: release
          file: deploy/Dockerfile
          platforms: linux/amd64,linux/arm64
          tags: ${{ steps.metadata.outputs.tags }}
          labels: ${{ steps.metadata.outputs.labels }}
          push: true
      - if: env.CAN_ATTEST == 'true'
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Publish the files with the changelog's first section
        run: |
          awk '/^## / { section++; next } section == 1' CHANGELOG.md |
            sed -E "s,]\((docs|bench|tests)/,]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/\1/,g" >notes.md
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --notes-file notes.md \
            --title "Patina ${GITHUB_REF_NAME#v}" --prerelease="$IS_PRERELEASE"
        env:
          GH_TOKEN: ${{ github.token }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
