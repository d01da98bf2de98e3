//! Progress bars. They are visible only if standard error is a terminal.

use indicatif::{ProgressBar, ProgressStyle};

pub(crate) fn style(template: &str) -> ProgressStyle {
    // All templates are constant and valid, so this default is never used.
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// Creates a bar that shows a percentage.
pub(crate) fn percentage(length: u64, doing: &'static str) -> ProgressBar {
    let style = style("{msg} [{bar:30}] {percent} % {elapsed}").progress_chars("=> ");
    ProgressBar::new(length).with_style(style).with_message(doing)
}
