# Builds the files of a release for a tag such as v0.5.0, and attaches them to the release if the tagged commit passes
# all three tiers (docs/internals/howto.md).
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml
    with:
      long: true

  package:
    name: Debian ${{ matrix.debian }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      matrix:
        include:
          # The archive runs on the release that built it and on later ones, so it comes from the oldest.
          - {debian: 12, files: "*"}
          - {debian: 13, files: "*.deb"}
    container:
      image: debian:${{ matrix.debian }}
    steps:
      - name: Install Git
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git
          git config --system safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build
        run: scripts/setup --packages && scripts/package
      - name: Check that the archive has the version of the tag
        run: |
          tar -xf build-release/packages/*.tar.gz -C /tmp --strip-components 1
          test "$(/tmp/bin/raftd --version)" = "raftd ${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v6
        with:
          name: debian-${{ matrix.debian }}
          path: build-release/packages/${{ matrix.files }}
          if-no-files-found: error

  publish:
    needs: [test, package]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - name: Compute the checksums
        # GitHub replaces a tilde in the name of an attachment, and the checksums must have the final names.
        run: |
          for file in *~*; do mv -- "$file" "${file//\~/.}"; done
          checksums=$(sha256sum -- *)
          echo "$checksums" >SHA256SUMS
      - name: Attach the files to the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null; then
            gh release upload "$GITHUB_REF_NAME" --clobber ./*
          else
            gh release create "$GITHUB_REF_NAME" --verify-tag --title "raftd ${GITHUB_REF_NAME#v}" \
              --notes "CHANGELOG.md lists the changes and the steps to upgrade." ./*
          fi
