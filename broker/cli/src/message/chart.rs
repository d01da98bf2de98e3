//! `ironhub message chart`.

use std::collections::BTreeMap;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use ironhub_domain::time::UnixMs;

use crate::connection::ConnectionArgs;
use crate::output::{escape, print_json};
use crate::{CommandError, hint, table};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

#[derive(Clone, Debug, Args)]
pub struct ChartArgs {
    /// Device id
    #[arg(value_name = "ID")]
    pub device: String,
    /// Maximum number of values in each chart
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Print the times in Unix milliseconds and the values as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(super) async fn run(args: &ChartArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let limit = args.limit as usize;
    let progress = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    let mut series: BTreeMap<String, Vec<(u64, f64)>> = BTreeMap::new();
    let mut before = None;
    while series.values().all(|points| points.len() < limit) {
        let page = rest.series(&args.device, limit, before.as_deref()).await?;
        for (name, earlier) in page.series {
            let points = series.entry(name).or_default();
            points.splice(..0, earlier);
            points.drain(..points.len().saturating_sub(limit));
        }
        before = page.before.map(UnixMs::iso8601);
        let Some(time) = &before else { break };
        progress.set_message(format!("searching before {time}"));
    }
    drop(progress);
    if args.json {
        return print_json(&series);
    }
    if series.is_empty() {
        hint("No stored message of this device has a JSON body with numbers.");
        return Ok(());
    }
    table::print(
        &["NAME", "MIN", "MAX", "LAST", "SINCE", "CHART"],
        series.iter().filter_map(|(name, points)| row(name, points)),
    )
}

fn row(name: &str, points: &[(u64, f64)]) -> Option<Vec<String>> {
    let values = points.iter().map(|(_, value)| *value);
    let (min, max) = (values.clone().reduce(f64::min)?, values.clone().reduce(f64::max)?);
    // With equal values, the share is NaN, which becomes 0.
    let bars = values.map(|value| {
        BARS[((value - min) / (max - min) * (BARS.len() - 1) as f64).round() as usize]
    });
    let since = UnixMs(points.first()?.0).iso8601();
    Some(vec![
        escape(name),
        min.to_string(),
        max.to_string(),
        points.last()?.1.to_string(),
        since,
        bars.collect(),
    ])
}
