# The suites that CI leaves out. Each one gets its own runner, because they time out when they share the cores.
name: Release suites

on:
  schedule:
    - cron: "17 3 * * 6"
  push:
    tags: ["*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        # test-apiserver is test-kubernetes without the real pods. Those need cgroup v1, which a hosted runner lacks.
        target: [test-release, test-install, test-image, test-apiserver, test-hosts, mutants]
    container:
      image: debian:12
      # The tests leave orphans for init to reap, and start engines and machines in namespaces of their own.
      options: --init --privileged
    steps:
      - name: Install git for the history, and what setup-micromamba needs
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends bzip2 ca-certificates curl git
          git config --system --add safe.directory '*'
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The compatibility tests build earlier releases.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.target }}
