# Sourced by the other scripts. Source it yourself before you call cargo directly:
#
#     . scripts/env.sh
#
# Adds newly installed Rust and Go to the PATH, and makes the build use the RocksDB library that `scripts/rocksdb` has built
# on this machine. Without that library, cargo compiles RocksDB from the sources in its package.
#
# To compile for another processor, first export IRONHUB_TARGET, for example aarch64-unknown-linux-gnu.

ironhub_root=$(cd "$(dirname "${BASH_SOURCE[0]:-$0}")/.." && pwd)
ironhub_cache=${IRONHUB_CACHE:-$HOME/.cache/ironhub}

if ! command -v cargo >/dev/null 2>&1 && [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
    export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
fi

# The directory in Go's installation instructions.
if ! command -v go >/dev/null 2>&1 && [ -x /usr/local/go/bin/go ]; then
    export PATH="$PATH:/usr/local/go/bin"
fi

ironhub_arch=$(uname -m)
if [ -n "${IRONHUB_TARGET:-}" ]; then
    ironhub_arch=${IRONHUB_TARGET%%-*}
    export CARGO_BUILD_TARGET=$IRONHUB_TARGET
    export "CARGO_TARGET_$(echo "$IRONHUB_TARGET" | tr a-z- A-Z_)_LINKER=$ironhub_arch-linux-gnu-gcc"
    # An inherited value names the library for this machine's processor.
    unset ROCKSDB_LIB_DIR
fi

# The name of the library's directory contains the RocksDB version, the compression features and the CPU level. After a
# change of any of them, the old library is no longer used.
ironhub_rocksdb_key() {
    local version features cpu
    version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = ".*+\(.*\)"$/\1/p;}' "$ironhub_root/Cargo.lock")
    features=$(sed -n '/^rocksdb = /{s/.*features = \[\([^]]*\)\].*/\1/;s/"bindgen-runtime",* *//;s/[" ]//g;s/,/-/g;p;}' \
        "$ironhub_root/Cargo.toml")
    if [ "$ironhub_arch" = x86_64 ]; then
        cpu=$(sed -n 's/.*-Ctarget-cpu=\([a-z0-9-]*\).*/\1/p' "$ironhub_root/.cargo/config.toml" | head -n 1)
    fi
    echo "${version:?RocksDB is not in Cargo.lock}-${features:-plain}-${cpu:-$ironhub_arch}"
}

ironhub_rocksdb_dir() {
    echo "$ironhub_cache/rocksdb/$(ironhub_rocksdb_key)"
}

if [ -z "${ROCKSDB_LIB_DIR:-}" ] && [ -f "$(ironhub_rocksdb_dir)/librocksdb.a" ]; then
    ROCKSDB_LIB_DIR=$(ironhub_rocksdb_dir)
    ROCKSDB_STATIC=1
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC
fi
