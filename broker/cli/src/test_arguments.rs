//! Parses command lines for tests. The first word is the name of the program.

use clap::{Args, Error, Parser, Subcommand};

pub(crate) fn parse_options<'a, A: Args>(
    words: impl IntoIterator<Item = &'a str>,
) -> Result<A, Error> {
    #[derive(Parser)]
    struct Line<A: Args> {
        #[command(flatten)]
        options: A,
    }
    Line::try_parse_from(words).map(|line| line.options)
}

pub(crate) fn parse_command<C: Subcommand>(line: &str) -> Result<C, Error> {
    #[derive(Parser)]
    struct Line<C: Subcommand> {
        #[command(subcommand)]
        command: C,
    }
    Line::try_parse_from(line.split_whitespace()).map(|line| line.command)
}
