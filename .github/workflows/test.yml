# Runs the test command and checks the dependencies for advisories. See CONTRIBUTING.md.
name: test

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests create network namespaces, loop devices and containers. `--init` reaps the processes that they kill.
    container:
      image: debian:12
      options: --privileged --init
    env:
      CARGO_INCREMENTAL: 0
      IRONHUB_CACHE: /var/cache/ironhub
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        with:
          path: ${{ env.IRONHUB_CACHE }}/rocksdb
          key: rocksdb-${{ hashFiles('scripts/rocksdb', '.cargo/config.toml', 'Cargo.lock') }}
      - run: ./scripts/test

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
