# A tag such as v0.2.0 publishes the archives, the wheels, the container image and the Helm chart of that version. A tag
# with a hyphen, such as v0.2.0-rc.1, is a pre-release and does not become `latest`.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  VERSION: ${{ github.ref_name }}

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  linux:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, arch: arm64 }
    runs-on: ${{ matrix.runner }}
    # Binaries that were built on Debian 12 run on all newer distributions.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: .ci/prepare-release "$VERSION" "$GITHUB_REPOSITORY"
      - name: Install Python for the image and the wheel
        run: apt-get update && apt-get install -y --no-install-recommends python3-venv
      - run: make image PROFILE=dist
      - run: |
          make archive PROFILE=dist DIST=dist
          gzip < target/image/millrace.tar > "dist/image-${{ matrix.arch }}.tar.gz"
      - run: MILLRACE_BIN=target/dist/millrace tests/bin/installation archive
      - run: |
          make wheel PROFILE=dist
          cp target/wheels/millrace-*.whl dist
          MILLRACE_WHEEL=$(echo dist/*.whl) tests/bin/installation wheel
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist

  image:
    needs: linux
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, arch: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: ${{ matrix.arch }}
      - name: Start the image, produce and consume
        shell: bash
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

  macos:
    strategy:
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - run: .ci/prepare-release "$VERSION" "$GITHUB_REPOSITORY"
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: make build archive PROFILE=dist DIST=dist
      - run: MILLRACE_BIN=target/dist/millrace tests/bin/installation archive
      - run: |
          make wheel PROFILE=dist
          cp target/wheels/millrace-*.whl dist
          MILLRACE_WHEEL=$(echo dist/*.whl) tests/bin/installation wheel
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist

  publish:
    needs: [ci, image, macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
      - run: .ci/prepare-release "$VERSION" "$GITHUB_REPOSITORY" >>"$GITHUB_ENV"
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - name: Build the wheel of the Python client
        run: python3 -m pip wheel --no-deps --wheel-dir dist ./broker/python/client
      - name: Log in to the registry
        run: |
          echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          echo "$TOKEN" | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
        env:
          TOKEN: ${{ github.token }}
      - name: Push one image for both architectures
        run: |
          version=${VERSION#v}
          for arch in amd64 arm64; do
            loaded=$(docker load --quiet --input "dist/image-$arch.tar.gz")
            docker tag "${loaded##*: }" "$IMAGE:$version-$arch"
            docker push "$IMAGE:$version-$arch"
          done
          tags=("$version")
          [[ $version == *-* ]] || tags+=(latest)
          for tag in "${tags[@]}"; do
            docker manifest create "$IMAGE:$tag" "$IMAGE:$version-amd64" "$IMAGE:$version-arm64"
            docker manifest push "$IMAGE:$tag"
          done
      - name: Package and push the chart
        run: |
          helm package charts/millrace --version "${VERSION#v}" --app-version "${VERSION#v}" --destination dist
          helm push "dist/millrace-${VERSION#v}.tgz" "oci://${IMAGE%/*}/charts"
      - name: Create the release
        run: |
          rm dist/image-*.tar.gz
          (cd dist && sha256sum -- * > SHA256SUMS)
          flags=()
          [[ $VERSION != *-* ]] || flags=(--prerelease --latest=false)
          gh release create "$VERSION" dist/* --title "Millrace ${VERSION#v}" --notes-file CHANGELOG.md "${flags[@]}"
        env:
          GH_TOKEN: ${{ github.token }}
