# Runs .ci/run for each change. It gets no secret, and its token can only read.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    # Debian 12 with git and rustup.
    container:
      image: rust:1.100-bookworm
      # Tests wait until processes are gone, so somebody must reap orphans.
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The test of upgrades compiles former releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: 26
          package-manager-cache: false
      - run: .ci/prepare-container
      - run: .ci/run
