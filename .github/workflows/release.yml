name: Release

on:
  push:
    tags: ["v*"]

jobs:
  long:
    uses: ./.github/workflows/long.yml

  packages:
    needs: long
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The program then runs with the C library of Debian 12, and any later one.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: apt-get update && apt-get install -y redis-tools
      - run: rustup component add llvm-tools
      - run: .ci/package
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/package/kvorum*

  draft:
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          merge-multiple: true
          path: packages
      - run: helm package deploy/helm/kvorum --destination packages
      - run: cd packages && sha256sum kvorum* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' packages/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  image:
    needs: long
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
      - run: docker build --file deploy/Dockerfile --tag "kvorum:${GITHUB_REF_NAME#v}" .
      - run: docker save --output image.tar kvorum
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ runner.arch }}
          path: image.tar
