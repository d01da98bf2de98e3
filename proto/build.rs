//! Compiles the .proto files with a compiler written in Rust, so that the build does not need `protoc`.

use std::error::Error;
use std::path::Path;

fn main() -> Result<(), Box<dyn Error>> {
    const FILES: [&str; 3] =
        ["ironhub/peer.proto", "ironhub/node_service.proto", "ironhub/join.proto"];
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
        assert!(Path::new(file).exists(), "{file} is missing");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    // `Bytes` fields are slices of the input instead of copies.
    prost_build::Config::new().bytes(["."]).compile_fds(descriptors)?;
    Ok(())
}
