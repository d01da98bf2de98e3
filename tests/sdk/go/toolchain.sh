# Sourced by scripts that compile Go programs for tests.

# new_enough_go [VERSION]: prints the path of a Go command of at least this version, by default that of go.mod. Debian 12 has
# Go 1.19, which can download a newer toolchain only as a module: without execute permissions, and with go.mod renamed.
new_enough_go() {
    local wanted found toolchain
    wanted=go${1:-$(sed -n 's/^go //p' go.mod)}
    found=$(cd / && GOTOOLCHAIN=local go env GOVERSION)
    if [ "$(printf '%s\n' "$wanted" "$found" | sort -V | head -n 1)" = "$wanted" ]; then
        echo go
        return
    fi
    toolchain=golang.org/toolchain@v0.0.1-$wanted.$(go env GOOS)-$(go env GOARCH)
    toolchain=$(cd / && GOTOOLCHAIN=local go mod download -json "$toolchain" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p')
    if [ ! -x "$toolchain/bin/go" ]; then
        chmod u+w "$toolchain/src"
        cp "$toolchain/src/_go.mod" "$toolchain/src/go.mod"
        chmod -R a+x "$toolchain/pkg/tool" "$toolchain/bin"
    fi
    echo "$toolchain/bin/go"
}
