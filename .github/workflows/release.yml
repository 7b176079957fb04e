# A tag such as v0.2.0 publishes the archives, the wheels, the container image and the Helm chart of that version. A tag
# with a hyphen, such as v0.2.0-rc.1, is a pre-release and does not become `latest`.
#
# A run that is started by hand is a rehearsal. It pushes to a registry on the runner, and keeps the files as an artifact.
#
# A release waits for the quick tests, and starts each of its packages. It does not wait for the tests with clusters and
# faults, which a slow runner can fail, so tag a commit that has passed CI.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

defaults:
  run:
    # With pipefail, and also in containers.
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      tag: ${{ steps.names.outputs.TAG }}
      image: ${{ steps.names.outputs.IMAGE }}
    steps:
      - uses: actions/checkout@v6
      - name: Check the tag
        id: names
        run: |
          tag=$GITHUB_REF_NAME
          [[ $GITHUB_EVENT_NAME == push ]] || tag=v$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          echo "TAG=$tag" >>"$GITHUB_OUTPUT"
          .ci/prepare-release "$tag" "$GITHUB_REPOSITORY" >>"$GITHUB_OUTPUT"

  test:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --init
    env:
      # It would double the size of target/, and GitHub guarantees only 14 GB.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The builds of actions/setup-python need a later glibc than Debian 12 has.
      - uses: astral-sh/setup-uv@v7
      - run: uv venv --seed /opt/python && echo /opt/python/bin >>"$GITHUB_PATH"
      - run: make test

  linux:
    needs: version
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, arch: arm64 }
      fail-fast: false
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    container:
      # Binaries that were built on Debian 12 run on all newer distributions.
      image: rust:1.100-bookworm
      options: --init
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v6
      - run: .ci/prepare-release "$TAG" "$GITHUB_REPOSITORY"
      - uses: astral-sh/setup-uv@v7
      - run: uv venv --seed /opt/python && echo /opt/python/bin >>"$GITHUB_PATH"
      - run: rustup component add llvm-tools
      - run: make image PROFILE=dist PGO=1
      - run: |
          make archive PROFILE=dist DIST=dist
          gzip < target/image/millrace.tar > "dist/image-${{ matrix.arch }}.tar.gz"
      - run: MILLRACE_BIN=target/dist/millrace tests/bin/installation archive
      - run: |
          make wheel PROFILE=dist
          cp target/wheels/millrace-*.whl dist
          MILLRACE_WHEEL=$(echo dist/*.whl) tests/bin/installation wheel
      - uses: actions/upload-artifact@v7
        with:
          name: build-${{ matrix.arch }}
          path: dist
          overwrite: true

  image:
    needs: linux
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, arch: arm64 }
      fail-fast: false
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: build-${{ matrix.arch }}
      - name: Start the image, produce and consume
        run: |
          loaded=$(docker load --quiet --input "image-${{ matrix.arch }}.tar.gz")
          docker run --detach --name millrace "${loaded##*: }"
          docker exec millrace millrace cluster health --wait 1m
          docker exec millrace millrace-operator --version
          seq 300000 >sent
          docker exec --interactive millrace millrace produce numbers <sent
          docker exec millrace millrace consume numbers --from-beginning --until-end | cmp - sent
      - if: failure()
        run: docker logs millrace

  # If one of these jobs fails, the release lacks its files, and the run is shown as failed.
  macos:
    needs: version
    strategy:
      matrix:
        runner: [macos-15, macos-15-intel]
      fail-fast: false
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v6
      - run: .ci/prepare-release "$TAG" "$GITHUB_REPOSITORY"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: make build archive PROFILE=dist DIST=dist
      - run: MILLRACE_BIN=target/dist/millrace tests/bin/installation archive
      - run: |
          make wheel PROFILE=dist
          cp target/wheels/millrace-*.whl dist
          MILLRACE_WHEEL=$(echo dist/*.whl) tests/bin/installation wheel
      - uses: actions/upload-artifact@v7
        with:
          name: build-${{ matrix.runner }}
          path: dist
          overwrite: true

  publish:
    needs: [version, test, image, macos]
    if: ${{ !cancelled() && needs.test.result == 'success' && needs.image.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v6
      - uses: azure/setup-helm@v5
        with:
          version: v3.19.0
      - uses: actions/download-artifact@v8
        with:
          pattern: build-*
          path: dist
          merge-multiple: true
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Add the Python client, the chart, the checksums and the notes
        run: |
          .ci/prepare-release "$TAG" "$GITHUB_REPOSITORY"
          mkdir images
          mv dist/image-*.tar.gz images
          python3 -m pip wheel --no-deps --wheel-dir dist ./broker/python/client
          helm package charts/millrace --version "${TAG#v}" --app-version "${TAG#v}" --destination dist
          (cd dist && sha256sum -- * > SHA256SUMS)
          sed '1,/release:begin/d; /release:end/,$d' README.md >notes.md
          echo "[The changelog](https://github.com/$GITHUB_REPOSITORY/blob/$TAG/CHANGELOG.md) lists what this version offers." >>notes.md
          cat notes.md >>"$GITHUB_STEP_SUMMARY"
      - name: Log in to the registry
        if: github.event_name == 'push'
        run: |
          echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          echo "$TOKEN" | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          echo "IMAGE=$PUBLISHED" >>"$GITHUB_ENV"
        env:
          TOKEN: ${{ github.token }}
          PUBLISHED: ${{ needs.version.outputs.image }}
      - name: Start a registry for the rehearsal
        if: github.event_name != 'push'
        run: |
          docker run --detach --publish 127.0.0.1:5000:5000 registry:2
          curl --fail --silent --show-error --retry 10 --retry-all-errors http://127.0.0.1:5000/v2/
          echo "IMAGE=127.0.0.1:5000/rehearsal/millrace" >>"$GITHUB_ENV"
      - name: Push the chart, and one image for both architectures
        run: |
          version=${TAG#v} is_local=false
          [[ $IMAGE != 127.0.0.1:* ]] || is_local=true
          for arch in amd64 arm64; do
            loaded=$(docker load --quiet --input "images/image-$arch.tar.gz")
            docker tag "${loaded##*: }" "$IMAGE:$version-$arch"
            docker push "$IMAGE:$version-$arch"
          done
          tags=("$version")
          [[ $version == *-* ]] || tags+=(latest)
          for tag in "${tags[@]}"; do
            docker manifest create --insecure="$is_local" "$IMAGE:$tag" "$IMAGE:$version-amd64" "$IMAGE:$version-arm64"
            docker manifest push --insecure="$is_local" "$IMAGE:$tag"
          done
          helm push --plain-http="$is_local" "dist/millrace-$version.tgz" "oci://${IMAGE%/*}/charts"
      - name: Create the release
        if: github.event_name == 'push'
        run: |
          flags=()
          [[ $TAG != *-* ]] || flags=(--prerelease --latest=false)
          gh release create "$TAG" dist/* --verify-tag --title "Millrace ${TAG#v}" --notes-file notes.md "${flags[@]}"
        env:
          GH_TOKEN: ${{ github.token }}
      - name: Keep the files of the rehearsal
        if: github.event_name != 'push'
        uses: actions/upload-artifact@v7
        with:
          name: release
          path: dist
          overwrite: true

  # GitHub can make a new package private, and a workflow cannot change that.
  download:
    needs: [version, publish]
    if: ${{ !cancelled() && needs.publish.result == 'success' && github.event_name == 'push' && !github.event.repository.private }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    env:
      TAG: ${{ needs.version.outputs.tag }}
      IMAGE: ${{ needs.version.outputs.image }}
    steps:
      - name: Anyone can download the image and the chart
        run: |
          if ! { docker pull "$IMAGE:${TAG#v}" && helm pull "oci://${IMAGE%/*}/charts/millrace" --version "${TAG#v}"; }; then
            echo "::error::The download without a login has failed. Make both packages public in their settings, and repeat this job."
            exit 1
          fi
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Anyone can install the wheel
        run: |
          python3 -m venv venv
          venv/bin/pip install --no-index --find-links "https://github.com/$GITHUB_REPOSITORY/releases/expanded_assets/$TAG" millrace
          venv/bin/millrace --version
