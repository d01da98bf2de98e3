//! The `ironhub` binary.

use std::alloc::{GlobalAlloc, Layout};
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, Parser, Subcommand};
use ironhub::backup::BackupArgs;
use ironhub::config::ServeArgs;
use ironhub_cli::{EXIT_REFUSED, STYLES, complain};
use libmimalloc_sys as mimalloc;

/// The hub makes many small, short-lived allocations on several threads. mimalloc is faster at them than the allocator of
/// the system. The crate `mimalloc` always calls its functions for aligned blocks, which often take a slow path and a larger
/// block.
struct Mimalloc;

#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

// SAFETY: each function returns null or a block with the size and the alignment of the layout. `mi_free` takes all of them.
unsafe impl GlobalAlloc for Mimalloc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the alignment of a layout is a power of two, and every block is aligned like a pointer.
        unsafe {
            if layout.align() > align_of::<usize>() {
                mimalloc::mi_malloc_aligned(layout.size(), layout.align()).cast()
            } else {
                mimalloc::mi_malloc(layout.size()).cast()
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe { mimalloc::mi_zalloc_aligned(layout.size(), layout.align()).cast() }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller passes a block of this allocator. The function itself takes the fast path if it can.
        unsafe { mimalloc::mi_realloc_aligned(block.cast(), size, layout.align()).cast() }
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller passes a block of this allocator.
        unsafe { mimalloc::mi_free(block.cast()) }
    }
}

const EXAMPLES: &str = "\
Run a hub with its data in ./data:
  ironhub serve

In another terminal, create a device and show its messages:
  ironhub device create dev1
  ironhub events

Update its twin and call a direct method:
  ironhub twin update dev1 --desired '{\"interval\":10}'
  ironhub method invoke reboot dev1

Show the help of a command: ironhub device create --help";

const SERVE_EXAMPLES: &str = "\
Run a hub with the default settings:
  ironhub serve

Use a port that does not need root permissions:
  ironhub serve --https-listen 127.0.0.1:8443

The first start creates DIR/ca.pem, the certificate authority for clients to trust, and
DIR/hub.env with the connection strings. Other ironhub commands find these files if you run them
in the same directory.";

/// An IoT hub for devices and services that were written for Azure IoT Hub
#[derive(Debug, Parser)]
#[command(name = "ironhub", version, about, styles = STYLES, after_help = EXAMPLES)]
#[command(subcommand_required = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a hub on this machine
    #[command(after_help = SERVE_EXAMPLES)]
    Serve(Box<ServeArgs>),
    /// Back up a running hub, and create a hub from a backup
    Backup(Box<BackupArgs>),
    #[command(flatten)]
    Client(Box<ironhub_cli::Command>),
    #[command(flatten)]
    Manual(ironhub_cli::manual::ManualCommand),
}

/// Other programs accept options before the command, so the error says where they belong.
fn parse_arguments() -> Cli {
    Cli::try_parse().unwrap_or_else(|mut error| {
        if std::env::args_os()
            .nth(1)
            .is_some_and(|argument| argument.as_encoded_bytes().starts_with(b"--"))
        {
            let tip = "options follow the command, as in `ironhub device list --profile NAME`";
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error.exit()
    })
}

fn main() -> ExitCode {
    match parse_arguments().command {
        Command::Serve(args) => match ironhub::node::run(*args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                if ironhub::node::logging::is_json() {
                    tracing::error!("{error:#}");
                } else {
                    complain(&format!("{error:#}"));
                }
                ExitCode::from(EXIT_REFUSED)
            }
        },
        Command::Manual(command) => ironhub_cli::manual::run(&command, Cli::command()),
        Command::Backup(args) => ironhub::backup::run(&args),
        Command::Client(command) => ironhub_cli::run(*command, |args| {
            Box::pin(async move {
                ironhub::node::recover(args).await.map_err(|error| format!("{error:#}"))
            })
        }),
    }
}

#[cfg(test)]
mod command_tests;
