//! Writes results as text, JSON, HTML and SVG.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::page;
use crate::results::{Results, Run};

const EXAMPLES: &str = "\
Example:
  ironhub-loadtest run telemetry --data-dir DIR --name before --output before.json
  ironhub-loadtest run telemetry --data-dir DIR --name after --output after.json
  ironhub-loadtest report before.json after.json --html both.html";

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Output")]
pub struct OutputArgs {
    /// Print the results as JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// Write the results to a JSON file
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write a page with tables and charts, which needs no network
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write plots of the results over time, or by the values of --sweep
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// Show the JSON files of earlier runs side by side
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ReportArgs {
    /// Files that `run` or `compare` wrote with --output
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

impl OutputArgs {
    /// Finds mistakes before a run, so that its results are not lost.
    pub fn check(&self) -> anyhow::Result<()> {
        for path in [&self.output, &self.html, &self.svg].into_iter().flatten() {
            let folder =
                path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
            ensure!(folder.is_dir(), "cannot write {}: its folder does not exist", path.display());
        }
        Ok(())
    }

    /// Prints a run and updates the files, so that a later failure does not lose it. Returns false if the run was
    /// interrupted.
    pub fn add(&self, results: &mut Results, run: Run) -> anyhow::Result<bool> {
        if !self.json {
            println!("{}", run.text());
        }
        let is_complete = !run.interrupted;
        results.runs.push(run);
        self.write(results)?;
        Ok(is_complete)
    }

    /// Returns true if no run had errors.
    pub fn finish(&self, results: &Results) -> anyhow::Result<bool> {
        if self.json {
            println!("{}", serde_json::to_string(results)?);
        }
        self.write(results)?;
        Ok(results.runs.iter().all(Run::is_success))
    }

    fn write(&self, results: &Results) -> anyhow::Result<()> {
        if let Some(path) = &self.output {
            write_file(path, serde_json::to_string(results)?)?;
        }
        if let Some(path) = &self.html {
            write_file(path, page::html(results))?;
        }
        if let Some(path) = &self.svg {
            write_file(path, page::svg(&results.runs))?;
        }
        Ok(())
    }
}

fn write_file(path: &Path, text: String) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

pub fn run(args: ReportArgs) -> anyhow::Result<bool> {
    let mut all = Results::default();
    for path in &args.files {
        let text = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let results: Results = serde_json::from_slice(&text)
            .with_context(|| format!("{} is not a result of `run` or `compare`", path.display()))?;
        all.runs.extend(results.runs);
        all.comparison = results.comparison.filter(|_| args.files.len() == 1);
    }
    args.output.check()?;
    if !args.output.json {
        all.runs.iter().for_each(|run| println!("{}", run.text()));
    }
    args.output.finish(&all)?;
    Ok(true)
}
