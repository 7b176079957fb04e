name: Prepare the tests
description: Adds what the tests need to a privileged container of rust:1.100-bookworm, which mounts /lib/modules and /host/android.

runs:
  using: composite
  steps:
    - name: Make room on the disk, where GitHub guarantees only 14 GB
      shell: bash
      run: |
        find /host/android -mindepth 1 -delete
        df -h .
    # The checkout belongs to another user than the container's.
    - name: Allow Git to read the checkout
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    # The builds of actions/setup-python need a later glibc than Debian 12 has.
    - uses: astral-sh/setup-uv@v7
    - run: uv venv --seed /opt/python && echo /opt/python/bin >>"$GITHUB_PATH"
      shell: bash
    - name: Install packages, and load the kernel module that Services of Kubernetes need
      shell: bash
      run: |
        apt-get update
        apt-get install -y --no-install-recommends kmod
        modprobe br_netfilter
        tests/kube/cluster check
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-node@v6
      with:
        node-version: 26
