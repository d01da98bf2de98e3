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

# After a change of the version of RocksDB or of the script that builds it, the old library is no longer used.
ironhub_rocksdb_dir() {
    local version recipe
    version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = ".*+\(.*\)"$/\1/p;}' "$ironhub_root/Cargo.lock")
    recipe=$(grep -v '^ *\(#\|echo \)' "$ironhub_root/scripts/rocksdb" | sha256sum | cut -c1-8)
    echo "$ironhub_cache/rocksdb/${version:?RocksDB is not in Cargo.lock}-$ironhub_arch-$recipe"
}

if [ -z "${ROCKSDB_LIB_DIR:-}" ] && [ -f "$(ironhub_rocksdb_dir)/librocksdb.a" ]; then
    ROCKSDB_LIB_DIR=$(ironhub_rocksdb_dir)
    ROCKSDB_STATIC=1
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC
fi
