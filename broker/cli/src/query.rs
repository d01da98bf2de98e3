//! `ironhub query`.

use std::io::{IsTerminal, Write};

use clap::Args;
use indicatif::ProgressBar;
use ironhub_client::ResultPage;
use ironhub_domain::query::{Query, Select};
use serde_json::Value;

use super::connection::ConnectionArgs;
use super::output::{escape, text};
use super::progress_bar::style;
use super::resource::{ListOutput, Listing};
use super::{CommandError, colored_stdout, hint, table};

/// Maximum number of rows that the hub returns per page.
const PAGE_ROWS_MAX: u16 = 1000;
/// Maximum number of rows in a table, which is built in memory. Longer results can be printed as JSON.
const TABLE_ROWS_MAX: usize = 10_000;

const EXAMPLES: &str = "\
List the devices on a floor, or all connected devices:
  ironhub query \"SELECT * FROM devices WHERE tags.floor = 3\"
  ironhub query \"SELECT deviceId, tags.floor FROM devices WHERE connectionState = 'Connected'\"

Count devices by version:
  ironhub query \"SELECT properties.reported.version AS version, COUNT() AS devices FROM devices GROUP BY properties.reported.version\"

List modules. In a pipe, columns are separated by tabs and there is no heading:
  ironhub query \"SELECT deviceId, moduleId FROM devices.modules WHERE moduleId = 'camera'\"
  ironhub query \"SELECT deviceId FROM devices WHERE status = 'disabled'\" | cut -f1

Export the 100 devices with the lowest battery:
  ironhub query \"SELECT deviceId, properties.reported.battery FROM devices\" --sort battery --limit 100 --csv > low.csv

Print each twin as a JSON object on one line:
  ironhub query \"SELECT * FROM devices\" --page-size 1000 --json | jq -r .deviceId";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct QueryArgs {
    /// Query: SELECT ... FROM devices|devices.modules|devices.jobs [WHERE ...] [GROUP BY ...]
    #[arg(value_name = "QUERY")]
    pub text: String,
    /// Sort by this column; with a minus before it, the highest value comes first. Each page of 1000 rows reads all devices
    #[arg(long, value_name = "COLUMN", allow_hyphen_values = true, conflicts_with = "page_size")]
    pub sort: Option<String>,
    /// Number of rows per page
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=i64::from(PAGE_ROWS_MAX)))]
    pub page_size: u16,
    /// Maximum number of rows [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Print each row as a JSON object on one line
    #[arg(long)]
    pub json: bool,
    /// Print comma-separated values with a heading
    #[arg(long, conflicts_with = "json")]
    pub csv: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl QueryArgs {
    /// For the lists of other commands.
    pub(crate) fn new(text: String, connection: &ConnectionArgs) -> Self {
        Self {
            text,
            sort: None,
            page_size: PAGE_ROWS_MAX,
            limit: None,
            json: false,
            csv: false,
            connection: connection.clone(),
        }
    }
}

pub async fn run(args: &QueryArgs) -> Result<(), CommandError> {
    print_rows(args, None).await
}

/// Like [`run`], but JSON is an array, as in all lists.
pub(crate) async fn list(args: &QueryArgs) -> Result<(), CommandError> {
    const ARRAY: Listing<Value> = Listing { heading: &[], row: |_| Vec::new(), empty_hint: None };
    print_rows(args, args.json.then(|| ARRAY.pages(true))).await
}

async fn print_rows(
    args: &QueryArgs,
    mut array: Option<ListOutput<'_, Value>>,
) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut output = Output::new(args);
    let progress = progress(args);
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut continuation: Option<String> = None;
    loop {
        let page_size = if args.sort.is_some() { PAGE_ROWS_MAX } else { args.page_size };
        let page_size = usize::from(page_size).min(usize::try_from(left).unwrap_or(usize::MAX));
        let mut page = rest
            .sorted_query::<Value>(
                &args.text,
                args.sort.as_deref(),
                page_size,
                continuation.as_deref(),
            )
            .await?;
        // The result of GROUP BY is always a single page, of any size.
        page.rows.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        let count = page.rows.len() as u64;
        left = left.saturating_sub(count);
        progress.inc(count);
        continuation = page.continuation.take();
        let accepts_more = match &mut array {
            Some(array) => array.add(&page.rows).map(|()| true)?,
            None => output.add(page)?,
        };
        if continuation.is_none() || left == 0 || !accepts_more {
            break;
        }
    }
    progress.finish_and_clear();
    array.map_or_else(|| output.finish(), ListOutput::finish)?;
    if continuation.is_some() {
        hint("\nThere may be more rows.");
    }
    Ok(())
}

/// Creates a progress bar on standard error. It is hidden if the rows are printed to the same terminal.
fn progress(args: &QueryArgs) -> ProgressBar {
    if args.json && std::io::stdout().is_terminal() {
        return ProgressBar::hidden();
    }
    ProgressBar::new_spinner().with_style(style("{spinner} {pos} rows, {elapsed}"))
}

/// Prints the rows.
struct Output<'a> {
    args: &'a QueryArgs,
    aligned: bool,
    columns: Vec<Column>,
    /// Rows of a table. Its column widths are known only when all rows have been received.
    rows: Vec<Vec<String>>,
}

/// A table column: its heading, and the member of the JSON row that it shows.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Column {
    heading: String,
    key: String,
}

impl<'a> Output<'a> {
    fn new(args: &'a QueryArgs) -> Self {
        let aligned = std::io::stdout().is_terminal() && !args.csv;
        Self { args, aligned, columns: Vec::new(), rows: Vec::new() }
    }

    /// Prints or stores the rows of a page. Returns whether more rows are accepted.
    fn add(&mut self, page: ResultPage) -> Result<bool, CommandError> {
        let mut out = std::io::stdout().lock();
        if self.args.json {
            page.rows.iter().try_for_each(|row| writeln!(out, "{row}"))?;
            return Ok(true);
        }
        if self.columns.is_empty() {
            self.columns = columns(&self.args.text, &page);
            if self.args.csv {
                out.write_all(&to_csv([self.columns.iter().map(|column| column.key.clone())])?)?;
            }
        }
        if self.args.csv {
            let rows = page
                .rows
                .iter()
                .map(|row| self.columns.iter().map(|column| csv_cell(&row[&column.key])));
            out.write_all(&to_csv(rows)?)?;
            return Ok(true);
        }
        let rows: Vec<Vec<String>> = page
            .rows
            .iter()
            .map(|row| self.columns.iter().map(|column| cell(&row[&column.key])).collect())
            .collect();
        if self.aligned {
            self.rows.extend(rows);
            return Ok(self.rows.len() < TABLE_ROWS_MAX);
        }
        table::write(&mut out, &[], &rows, false, false)?;
        Ok(true)
    }

    fn finish(self) -> Result<(), CommandError> {
        if !self.aligned || self.args.json {
            return Ok(());
        }
        if self.rows.is_empty() {
            hint("No rows.");
            return Ok(());
        }
        let headings: Vec<&str> = self.columns.iter().map(|c| c.heading.as_str()).collect();
        let mut out = std::io::stdout().lock();
        Ok(table::write(&mut out, &headings, &self.rows, true, colored_stdout())?)
    }
}

/// Returns the columns that the query selects, or the most important ones for complete twins and job results.
fn columns(query: &str, page: &ResultPage) -> Vec<Column> {
    const TWIN: [(&str, &str); 4] = [
        ("DEVICE", "deviceId"),
        ("STATUS", "status"),
        ("CONNECTION", "connectionState"),
        ("LAST ACTIVITY", "lastActivityTime"),
    ];
    match page.item_type.as_str() {
        "Twin" if page.rows.iter().any(|row| row["moduleId"].is_string()) => {
            fixed_columns(&[&[TWIN[0], ("MODULE", "moduleId")], &TWIN[1..]].concat())
        }
        "Twin" => fixed_columns(&TWIN),
        "DeviceJob" => fixed_columns(&[
            ("DEVICE", "deviceId"),
            ("JOB", "jobId"),
            ("TYPE", "jobType"),
            ("STATUS", "status"),
            ("LAST UPDATE", "lastUpdatedDateTimeUtc"),
        ]),
        _ => raw_columns(query, &page.rows),
    }
}

fn fixed_columns(columns: &[(&str, &str)]) -> Vec<Column> {
    columns
        .iter()
        .map(|&(heading, key)| Column { heading: heading.into(), key: key.into() })
        .collect()
}

/// The hub can support newer syntax than this program. In this case, the columns are those of the rows.
fn raw_columns(query: &str, rows: &[Value]) -> Vec<Column> {
    let names: Vec<String> = match Query::parse(query).map(|query| query.select) {
        Ok(Select::Columns(columns)) => columns.into_iter().map(|column| column.name).collect(),
        Ok(Select::All) | Err(_) => {
            let mut names: Vec<String> = Vec::new();
            for name in rows.iter().filter_map(Value::as_object).flat_map(|row| row.keys()) {
                if !names.contains(name) {
                    names.push(name.clone());
                }
            }
            names
        }
    };
    names.into_iter().map(|name| Column { heading: escape(&name), key: name }).collect()
}

/// Formats a value. Strings have no quotes, and null is empty.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(_) => escape(&text(value)),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            escape(&value.to_string())
        }
    }
}

/// Devices choose some of the texts, and a spreadsheet must not run them as formulas (OWASP, "CSV Injection").
fn csv_cell(value: &Value) -> String {
    let is_formula =
        value.as_str().is_some_and(|text| text.trim_start().starts_with(['=', '+', '-', '@']));
    format!("{}{}", if is_formula { "'" } else { "" }, cell(value))
}

fn to_csv(rows: impl IntoIterator<Item: Iterator<Item = String>>) -> std::io::Result<Vec<u8>> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    rows.into_iter().try_for_each(|row| writer.write_record(row))?;
    writer.into_inner().map_err(csv::IntoInnerError::into_error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(query: &str, item_type: &str, rows: &[Value], headings: &str, cells: &str) {
        let page =
            ResultPage { item_type: item_type.into(), rows: rows.to_vec(), continuation: None };
        let columns = columns(query, &page);
        let found: Vec<&str> = columns.iter().map(|column| column.heading.as_str()).collect();
        assert_eq!(found.join("|"), headings, "{query}");
        let first: Vec<String> = columns.iter().map(|column| cell(&rows[0][&column.key])).collect();
        assert_eq!(first.join("|"), cells, "{query}");
    }

    #[test]
    fn a_table_has_the_selected_columns() {
        let rows = [json!({"b": 1, "a": {"x": "y"}}), json!({"c": "z"})];
        check(
            "SELECT tags.b, tags.c, tags.a FROM devices",
            "Raw",
            &rows,
            "b|c|a",
            r#"1||{"x":"y"}"#,
        );
        check("SELECT of the future", "Raw", &rows, "a|b|c", r#"{"x":"y"}|1|"#);
    }

    #[test]
    fn twins_have_default_columns() {
        let twin =
            json!({"deviceId": "d\u{9b}", "status": "enabled", "connectionState": "Connected"});
        let all = "SELECT * FROM devices";
        let heading = "DEVICE|STATUS|CONNECTION|LAST ACTIVITY";
        check(all, "Twin", &[twin], heading, "d\\u{9b}|enabled|Connected|");
        let module = json!({"deviceId": "d", "moduleId": "m"});
        let heading = "DEVICE|MODULE|STATUS|CONNECTION|LAST ACTIVITY";
        check(all, "Twin", &[module], heading, "d|m|||");
    }
}
