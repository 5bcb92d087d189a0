# Builds and tests each package on each platform, and publishes when a tag v* is pushed. A manual run is a dry run.
# It has not run on GitHub yet; `make rehearse` runs its jobs for Linux. scripts/release/README.md has a maintainer's steps.
# Every job can run again: an upload replaces its artifact, and a version that a registry has is no error.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run:
    shell: bash
env:
  # The packages are built by the compiler that .ci/run tests with.
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  common:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      # npm and Go accept only packages that name the repository from which they come.
      - run: scripts/release/repository.py --check "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - uses: actions/setup-go@v6
        with: { go-version: "1.27", cache: false }
      - run: rustup toolchain install --profile minimal --no-self-update "$RUSTUP_TOOLCHAIN"
      - run: scripts/release/release.sh manifests ${TAG:+"$TAG"}
        env:
          TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
      - run: scripts/release/dist.sh common
      - run: scripts/setup/tool.sh redis-server redis-tools
      - run: scripts/release/test-sources.sh go sdists crate
      - uses: actions/upload-artifact@v7
        with: { name: common, path: dist, overwrite: true }

  build:
    needs: common
    strategy:
      fail-fast: false
      matrix:
        part: [python, node, command, c, gem]
        platform:
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-gnu }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-gnu }
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-musl }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl }
          - { runner: macos-15-intel, target: x86_64-apple-darwin }
          - { runner: macos-15, target: aarch64-apple-darwin }
          - { runner: windows-2025, target: x86_64-pc-windows-msvc }
        exclude:
          - part: gem
            platform: { runner: windows-2025, target: x86_64-pc-windows-msvc }
    runs-on: ${{ matrix.platform.runner }}
    env:
      TARGET: ${{ matrix.platform.target }}
      PART: ${{ matrix.part }}
      PYTHON: python
    steps:
      # The packages' licence files are links.
      - run: git config --global core.symlinks true && git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - if: matrix.part == 'gem'
        uses: ruby/setup-ruby@v1
        with: { ruby-version: "4.0" }
      - if: matrix.part == 'gem'
        run: gem list --installed --exact ffi || gem install ffi
      - run: rustup toolchain install --profile minimal --no-self-update "$RUSTUP_TOOLCHAIN" --target "$TARGET"
      - run: scripts/release/dist.sh "$PART"
      - uses: actions/upload-artifact@v7
        with: { name: "${{ matrix.part }}-${{ matrix.platform.target }}", path: dist, overwrite: true }
      - uses: actions/download-artifact@v8
        with: { name: common, path: dist }
      # On Linux, the test of the C library builds our examples, in C23 and C++23. zig has built the library itself.
      - if: matrix.part == 'c' && endsWith(matrix.platform.target, 'gnu')
        uses: ./.github/actions/gcc
      - if: matrix.part == 'c' && endsWith(matrix.platform.target, 'gnu')
        uses: jwlawson/actions-setup-cmake@v2
        with: { cmake-version: 4.4.4 }
      # The job `alpine` tests the packages for musl.
      - if: ${{ !endsWith(matrix.platform.target, 'musl') }}
        run: scripts/release/test-dist.sh "$PART"

  alpine:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - uses: actions/download-artifact@v8
        with: { pattern: "*-musl", path: dist, merge-multiple: true }
      - run: scripts/release/test-musl.sh
      - run: |
          docker run --rm --volume "$PWD/dist:/dist" python:3.15-alpine sh -ec '
            pip install --no-index --find-links /dist fencelock
            python -c "import fencelock; fencelock.connect(\"memory:\").lock(\"a\").acquire().release()"'

  static:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - run: rustup toolchain install --profile minimal --no-self-update "$RUSTUP_TOOLCHAIN" --target "$(uname -m)-unknown-linux-musl"
      - run: scripts/release/dist.sh static
      - run: scripts/release/test-static.sh
      - run: docker build --file bindings/cli/Dockerfile --tag localhost/fencelock dist
      - run: docker run --rm localhost/fencelock run a --url file:/dev/shm/locks -- /fencelock --version
      - uses: actions/upload-artifact@v7
        with: { name: "static-${{ matrix.runner }}", path: dist, overwrite: true }

  jar:
    needs: build
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { pattern: "gem-*", path: dist, merge-multiple: true }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: 25 }
      - uses: stCarolas/setup-maven@v5
        with: { maven-version: 3.10.3 }
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - run: rustup toolchain install --profile minimal --no-self-update "$RUSTUP_TOOLCHAIN"
      # Otherwise the other registries would get a release that Maven Central refuses.
      - if: github.event_name == 'push'
        run: ': "${HAS_SECRETS:?the repository lacks the secret MAVEN_GPG_KEY or MAVEN_CENTRAL_TOKEN}"'
        env:
          HAS_SECRETS: ${{ secrets.MAVEN_GPG_KEY && secrets.MAVEN_CENTRAL_TOKEN && 'yes' || '' }}
      - run: scripts/release/jar.sh
        env:
          MAVEN_GPG_KEY: ${{ github.event_name == 'push' && secrets.MAVEN_GPG_KEY || '' }}
          MAVEN_GPG_PASSPHRASE: ${{ github.event_name == 'push' && secrets.MAVEN_GPG_PASSPHRASE || '' }}
      - run: scripts/release/test-dist.sh jar
      - uses: actions/upload-artifact@v7
        with: { name: jar, path: dist/*.zip, overwrite: true }

  dry-run:
    needs: [alpine, static, jar]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      # A failed attempt of `ci` leaves its logs among this run's artifacts.
      - uses: actions/download-artifact@v8
        with: { pattern: "!test-logs*", path: dist, merge-multiple: true }
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - run: scripts/release/release.sh dry-run --complete

  # Each registry has its own job, so that a failed one can be rerun alone. With `id-token`, the registry trusts this run's
  # identity, and no token is stored.
  pypi:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    strategy:
      fail-fast: false
      matrix:
        # On PyPI, two projects that don't exist yet can't both trust one workflow in one environment.
        project:
          - { name: fencelock, environment: release }
          - { name: fencelock_cli, environment: release-cli }
    runs-on: ubuntu-24.04
    environment: ${{ matrix.project.environment }}
    permissions: { id-token: write }
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: "{common,python-*,command-*}", path: dist, merge-multiple: true }
      - run: mkdir pypi && mv "dist/$PROJECT-${GITHUB_REF_NAME#v}"{-*.whl,.tar.gz} pypi/
        env:
          PROJECT: ${{ matrix.project.name }}
      - uses: pypa/gh-action-pypi-publish@release/v1
        with: { packages-dir: pypi, skip-existing: true }

  npm:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { id-token: write }
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: "{common,node-*,command-*}", path: dist, merge-multiple: true }
      # Node 26 comes with npm 11.5.1 or later, which trusted publishing needs.
      - uses: actions/setup-node@v6
        with: { node-version: 26, registry-url: "https://registry.npmjs.org" }
      # The platforms' packages come first, as the others name them. `npm view` misses a version for its first minutes.
      - run: |
          shopt -s extglob
          version="${GITHUB_REF_NAME#v}"
          for package in dist/*-@(linux|darwin|windows)-*.tgz dist/fencelock{,-cli}-"$version.tgz"; do
            name="$(basename "$package" "-$version.tgz")"
            [[ -n "$(npm view "$name@$version" version 2>/dev/null)" ]] || npm publish "./$package" 2>&1 | tee output ||
              grep -qE 'previously (published|staged)' output
          done

  rubygems:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { id-token: write }
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: "gem-*", path: dist, merge-multiple: true }
      - uses: ruby/setup-ruby@v1
        with: { ruby-version: "4.0" }
      - uses: rubygems/configure-rubygems-credentials@v2.1.0
      - run: |
          for gem in dist/*.gem; do
            gem push "$gem" 2>&1 | tee output || grep -q 'Repushing of gem versions is not allowed' output
          done

  crates-io:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: read, id-token: write }
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install --profile minimal --no-self-update "$RUSTUP_TOOLCHAIN"
      - uses: rust-lang/crates-io-auth-action@v1
        id: crates-io
      # cargo refuses a checkout with a new file in it.
      - run: cargo publish --locked -p fencelock 2>&1 | tee "$RUNNER_TEMP/output" || grep -qE 'already (exists on|uploaded)' "$RUNNER_TEMP/output"
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.crates-io.outputs.token }}

  # Maven Central takes a token. It validates the bundle, and a maintainer then publishes it in the portal.
  maven-central:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/download-artifact@v8
        with: { name: jar }
      - run: |
          curl --fail-with-body --header "Authorization: Bearer $TOKEN" \
            --form "bundle=@fencelock-maven-${GITHUB_REF_NAME#v}.zip;type=application/octet-stream" \
            "$MAVEN_PORTAL/api/v1/publisher/upload?publishingType=USER_MANAGED"
        env:
          MAVEN_PORTAL: https://central.sonatype.com
          TOKEN: ${{ secrets.MAVEN_CENTRAL_TOKEN }}

  go:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@v7
      - run: scripts/release/release.sh go-tags | sed 's|^|HEAD:refs/tags/|' | xargs --no-run-if-empty git push --atomic origin

  # The Dockerfile runs nothing, so one machine builds both platforms without an emulator.
  image:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: read, packages: write }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { pattern: "static-*", path: dist, merge-multiple: true }
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: docker buildx create --use
      - run: |
          docker buildx build --file bindings/cli/Dockerfile --platform linux/amd64,linux/arm64 \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" --push dist

  # The archives of the C library and of the static command have no registry.
  github:
    if: github.event_name == 'push'
    needs: [ci, dry-run]
    runs-on: ubuntu-24.04
    environment: release
    permissions: { contents: write }
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: "{c,static}-*", merge-multiple: true }
      # A release stays a draft until it has all its files.
      - run: |
          [[ "$(gh release view "$GITHUB_REF_NAME" --json isDraft --jq .isDraft)" == false ]] ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes fencelock-{c,static}-*.tar.gz
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
