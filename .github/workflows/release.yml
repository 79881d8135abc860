name: Release

on:
  push:
    tags: ["v*"]

jobs:
  long:
    uses: ./.github/workflows/long.yml

  packages:
    needs: long
    runs-on: ubuntu-24.04
    # The program then runs with the C library of Debian 12, and any later one.
    container: rust:1.95-bookworm
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - run: apt-get update && apt-get install -y gh redis-tools
      - run: rustup component add llvm-tools
      - run: .ci/package
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' target/package/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  image:
    needs: long
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
      - run: docker build --file deploy/Dockerfile --tag "kvorum:${GITHUB_REF_NAME#v}" .
      - run: docker save --output image.tar kvorum
      - uses: actions/upload-artifact@v4
        with:
          name: image
          path: image.tar
