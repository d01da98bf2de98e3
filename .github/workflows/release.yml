# A tag such as v1.2.3 publishes a release. A manual run only builds and tests the files. See docs/internals/releasing.md.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # Programs that are built on Debian 12 run on it and on all later systems. The tests start containers themselves.
    # `--init` reaps the processes that the acceptance tests kill.
    container:
      image: debian:12
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates gh git
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # For Helm, which needs a newer Go than that of Debian 12.
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - name: Check the version
        if: github.event_name == 'push'
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -qxF "version = \"$version\"" Cargo.toml || { echo "Cargo.toml must have the version $version"; exit 1; }
          grep -qF "## [$version]" CHANGELOG.md || { echo "CHANGELOG.md must have a section for $version"; exit 1; }
      - name: Download the previous release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          count=$(gh api "repos/$GITHUB_REPOSITORY/releases" --jq 'map(select(.draft or .prerelease | not)) | length')
          if [ "$count" != 0 ]; then
            gh release download --repo "$GITHUB_REPOSITORY" --pattern '*.deb' --dir /tmp/previous
          fi
      - name: Build and test
        run: |
          options=(--output target/dist --image "ghcr.io/${GITHUB_REPOSITORY,,}")
          if [ -d /tmp/previous ]; then options+=(--previous /tmp/previous); fi
          scripts/release "${options[@]}"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/dist
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - name: Publish the image
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for arch in x86_64 aarch64; do
            docker load --input "ironhub-$version-$arch-image.tar.gz"
            docker tag "$image:$version" "$image:$version-$arch"
            docker push "$image:$version-$arch"
          done
          tags=(--tag "$image:$version")
          if [[ $version != *-* ]]; then tags+=(--tag "$image:latest"); fi
          docker buildx imagetools create "${tags[@]}" "$image:$version-x86_64" "$image:$version-aarch64"
      - name: Publish the chart
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push ironhub-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Publish the release page
        run: |
          options=(--repo "$GITHUB_REPOSITORY" --verify-tag --title "Ironhub ${GITHUB_REF_NAME#v}" --notes-file RELEASE-NOTES.md)
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" ./*
