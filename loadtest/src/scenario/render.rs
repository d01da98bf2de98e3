//! Writes results as text, JSON, HTML and SVG.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::page;
use crate::results::{Results, Run};
use crate::verdict::{Threshold, Verdict};

const EXAMPLES: &str = "\
Example:
  ironhub-loadtest run telemetry --data-dir DIR --name before --output before.json
  ironhub-loadtest run telemetry --data-dir DIR --name after --output after.json
  ironhub-loadtest report before.json after.json --html both.html
  ironhub-loadtest report after.json --baseline before.json --threshold 'p99<1.2x'";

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

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Verdict")]
pub struct GateArgs {
    /// Exit with 1 unless this holds for each load: 'p99<50ms', 'rate>900', 'errors<0.1%', or 'p99<1.2x' of the baseline.
    /// 'NAME: p99<50ms' applies to one load. Can be repeated
    #[arg(long = "threshold", value_name = "CONDITION")]
    pub thresholds: Vec<Threshold>,

    /// Compare with an earlier run, from a file that --output wrote. Loads are matched by name
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
}

impl GateArgs {
    pub fn check_output(&self, output: &OutputArgs) -> anyhow::Result<()> {
        let [baseline, output] =
            [&self.baseline, &output.output].map(|path| path.as_ref()?.canonicalize().ok());
        ensure!(
            baseline.is_none() || baseline != output,
            "--output must differ from --baseline, or a failed run would become the baseline"
        );
        Ok(())
    }

    /// Returns the baseline for a run with this name and these loads. Finds mistakes before the run.
    pub fn prepare(&self, name: &str, loads: &[&str]) -> anyhow::Result<Option<Run>> {
        for load in self.thresholds.iter().flat_map(|threshold| &threshold.load) {
            ensure!(
                loads.contains(&load.as_str()),
                "a threshold names the load \"{load}\", but the loads are {loads:?}"
            );
        }
        let Some(path) = &self.baseline else {
            ensure!(
                !self.thresholds.iter().any(Threshold::needs_baseline),
                "a threshold with a factor requires --baseline"
            );
            return Ok(None);
        };
        let mut runs = read_results(path)?.runs;
        if runs.len() > 1 {
            runs.retain(|run| run.name == name);
        }
        let run = runs
            .pop()
            .with_context(|| format!("{} has no run named \"{name}\"", path.display()))?;
        ensure!(
            run.loads.iter().any(|result| loads.contains(&&*result.load.name)),
            "{} has none of the loads {loads:?}",
            path.display()
        );
        Ok(Some(run))
    }
}

/// Show the JSON files of earlier runs side by side
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ReportArgs {
    /// Files that `run` or `compare` wrote with --output
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,

    #[command(flatten)]
    gate: GateArgs,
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

    /// Returns true if all runs have passed.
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

fn read_results(path: &Path) -> anyhow::Result<Results> {
    let text = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&text)
        .with_context(|| format!("{} is not a result of `run` or `compare`", path.display()))
}

/// Returns false only if it has judged the runs again, and one has failed.
pub fn run(args: ReportArgs) -> anyhow::Result<bool> {
    let mut all = Results::default();
    for path in &args.files {
        let results = read_results(path)?;
        all.runs.extend(results.runs);
        all.comparison = results.comparison.filter(|_| args.files.len() == 1);
    }
    args.output.check()?;
    let is_gate = !args.gate.thresholds.is_empty() || args.gate.baseline.is_some();
    for run in all.runs.iter_mut().filter(|_| is_gate) {
        let baseline = args.gate.prepare(
            &run.name,
            &Vec::from_iter(run.loads.iter().map(|result| &*result.load.name)),
        )?;
        let verdict = Verdict::new(run, &args.gate.thresholds, baseline.as_ref());
        if args.gate.thresholds.is_empty() {
            run.verdict.changes = verdict.changes;
        } else {
            run.verdict = verdict;
        }
    }
    if !args.output.json {
        all.runs.iter().for_each(|run| println!("{}", run.text()));
    }
    Ok(args.output.finish(&all)? || !is_gate)
}
