name: Prepare
description: Chooses the versions of Rust and Python, and restores the caches. The scripts install everything else.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v5
      id: python
      with:
        python-version: "3.11"
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: "17"
    - name: Install the Rust of Cargo.toml
      id: rust
      shell: bash
      run: |
        version="$(. scripts/lib.sh && rust_version)"
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
        echo "version=$version" >>"$GITHUB_OUTPUT"
        echo "CARGO_TARGET_DIR=$HOME/.cache/ottla/target" >>"$GITHUB_ENV"
        # A fresh clone cannot use incremental files, and the cache has little room.
        echo "CARGO_INCREMENTAL=0" >>"$GITHUB_ENV"
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/ottla
          ~/.cache/go-build
          ~/.cargo/registry
          ~/.m2/repository
          ~/go/pkg/mod
        key: >-
          rust-${{ steps.rust.outputs.version }}-python-${{ steps.python.outputs.python-version }}-${{
          hashFiles('**/Cargo.lock', '**/pom.xml', '**/go.sum', '**/requirements.txt', 'scripts/rocksdb*', 'scripts/tests/tools.sh') }}
        restore-keys: rust-${{ steps.rust.outputs.version }}-python-${{ steps.python.outputs.python-version }}-
    - name: Reuse the compiled dependencies
      shell: bash
      run: .ci/reuse-target "$CARGO_TARGET_DIR"
