//! Line charts as SVG.

use std::fmt::Write as _;

use super::escape;
use crate::report::group_digits;

pub const WIDTH: f64 = 440.0;
const LEFT: f64 = 58.0;
const RIGHT: f64 = WIDTH - 22.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 200.0;
const LEGEND_TOP: f64 = BOTTOM + 54.0;
const LEGEND_ROW: f64 = 18.0;
/// Approximate width of a character.
const CHARACTER: f64 = 6.6;
/// Lines with fewer points show each of them.
const DOTS_MAX: usize = 16;

/// Colors that people with a color vision deficiency can tell apart (Okabe and Ito), and two more.
const COLORS: [&str; 8] =
    ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#5d3a9b", "#555f6b"];

pub fn color(number: usize) -> &'static str {
    COLORS[number % COLORS.len()]
}

pub struct Line {
    /// Lines with an empty label are not in the legend.
    pub label: String,
    pub color: &'static str,
    pub is_dashed: bool,
    /// `None` interrupts the line.
    pub points: Vec<(f64, Option<f64>)>,
}

#[derive(Default)]
pub struct Chart {
    pub title: String,
    pub x_label: String,
    /// Positions and labels. Without ticks, the axis shows seconds and the warm-up is shaded.
    pub x_ticks: Vec<(f64, String)>,
    pub is_logarithmic: bool,
    /// The times of commands.
    pub marks: Vec<f64>,
    pub lines: Vec<Line>,
}

/// Maps values to coordinates.
struct Scale {
    values: (f64, f64),
    pixels: (f64, f64),
    is_logarithmic: bool,
}

impl Scale {
    fn at(&self, value: f64) -> f64 {
        let [value, low, high] = [value.max(self.values.0), self.values.0, self.values.1]
            .map(|value| if self.is_logarithmic { value.log10() } else { value });
        let part = if high > low { (value - low) / (high - low) } else { 0.5 };
        self.pixels.0 + part * (self.pixels.1 - self.pixels.0)
    }
}

impl Chart {
    fn points(&self) -> impl Iterator<Item = (f64, f64)> {
        self.lines.iter().flat_map(|line| &line.points).filter_map(|(x, y)| Some((*x, (*y)?)))
    }

    pub fn is_empty(&self) -> bool {
        self.points().next().is_none()
    }

    pub fn height(&self) -> f64 {
        self.legend().last().map_or(LEGEND_TOP - LEGEND_ROW, |(_, y, _)| *y) + 14.0
    }

    fn legend(&self) -> Vec<(f64, f64, &Line)> {
        let mut x = 16.0;
        let mut y = LEGEND_TOP;
        let mut entries = Vec::new();
        for line in self.lines.iter().filter(|line| !line.label.is_empty()) {
            let width = 38.0 + line.label.chars().count() as f64 * CHARACTER;
            if x + width > WIDTH && !entries.is_empty() {
                (x, y) = (16.0, y + LEGEND_ROW);
            }
            entries.push((x, y, line));
            x += width;
        }
        entries
    }

    fn y_ticks(&self) -> Vec<f64> {
        let (low, high) = range(self.points().map(|(_, y)| y));
        if !self.is_logarithmic {
            let high = if high > 0.0 { high } else { 1.0 };
            let step = step(high / 4.0);
            return (0..=(high / step).ceil() as i32)
                .map(|index| f64::from(index) * step)
                .collect();
        }
        let low = low.max(0.001).log10().floor() as i32;
        let high = (high.max(0.001).log10().ceil() as i32).max(low + 1);
        (low..=high).map(|power| 10f64.powi(power)).collect()
    }

    /// Returns the elements of the chart, without the enclosing `svg`.
    pub fn elements(&self) -> String {
        let mut out = String::new();
        let mut x_ticks = self.x_ticks.clone();
        let mut values = range(x_ticks.iter().map(|(x, _)| *x));
        if x_ticks.is_empty() {
            values = range(self.lines.iter().flat_map(|line| &line.points).map(|(x, _)| *x));
            values.0 -= 1.0;
            let step = step((values.1 / 7.0).max(1.0));
            let ticks = (0..=(values.1 / step) as i32).map(|index| f64::from(index) * step);
            x_ticks = ticks.map(|x| (x, label(x))).collect();
        }
        let x = Scale { values, pixels: (LEFT, RIGHT), is_logarithmic: false };
        let y_ticks = self.y_ticks();
        let values = range(y_ticks.iter().copied());
        let y = Scale { values, pixels: (BOTTOM, TOP), is_logarithmic: self.is_logarithmic };
        let title = escape(&self.title);
        let _ = write!(
            out,
            r##"<text x="16" y="22" font-size="13.5" font-weight="600" fill="#1b2430">{title}</text>"##
        );
        if x.values.0 < 0.0 && self.x_ticks.is_empty() {
            let width = x.at(0.0) - LEFT;
            let height = BOTTOM - TOP;
            let _ = write!(
                out,
                r##"<rect x="{LEFT}" y="{TOP}" width="{width:.1}" height="{height}" fill="#f0f2f5"><title>warm-up</title></rect>"##
            );
        }
        for tick in y_ticks {
            let at = y.at(tick);
            let _ = write!(out, r##"<path d="M{LEFT} {at:.1}H{RIGHT}" stroke="#e1e5ea"/>"##);
            text(&mut out, LEFT - 7.0, at + 4.0, "end", &label(tick));
        }
        for (tick, name) in &x_ticks {
            let at = x.at(*tick);
            let _ = write!(out, r##"<path d="M{at:.1} {BOTTOM}v4" stroke="#9aa4b0"/>"##);
            text(&mut out, at, BOTTOM + 17.0, "middle", name);
        }
        text(&mut out, (LEFT + RIGHT) / 2.0, BOTTOM + 34.0, "middle", &self.x_label);
        for mark in &self.marks {
            let at = x.at(*mark);
            let _ = write!(
                out,
                r##"<path d="M{at:.1} {TOP}V{BOTTOM}" stroke="#555f6b" stroke-dasharray="2 3"/>"##
            );
            text(&mut out, at, TOP - 3.0, "middle", "▾");
        }
        for line in self.lines.iter().rev() {
            draw(&mut out, line, &x, &y);
        }
        for (x, y, line) in self.legend() {
            stroke(&mut out, line, &format!("M{x:.1} {}h18", y - 4.0));
            text(&mut out, x + 24.0, y, "start", &line.label);
        }
        out
    }
}

/// Encloses elements in an image.
pub fn svg(title: &str, width: f64, height: f64, elements: &str) -> String {
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" role="img" aria-label="{}" font-family="system-ui, sans-serif" font-size="11.5" fill="#555f6b">{elements}</svg>"##,
        escape(title)
    )
}

fn draw(out: &mut String, line: &Line, x: &Scale, y: &Scale) {
    let mut path = String::new();
    for part in line.points.split(|(_, value)| value.is_none()) {
        for (number, (position, value)) in part.iter().enumerate() {
            let value = value.unwrap_or_default();
            let [left, top] = [x.at(*position), y.at(value)];
            let _ = write!(path, "{}{left:.1} {top:.1}", if number == 0 { 'M' } else { 'L' });
            if part.len() == 1 || (line.points.len() <= DOTS_MAX && !line.is_dashed) {
                let _ = write!(
                    out,
                    r#"<circle cx="{left:.1}" cy="{top:.1}" r="2.4" fill="{}"><title>{}</title></circle>"#,
                    line.color,
                    crate::results::number(value)
                );
            }
        }
    }
    stroke(out, line, &path);
}

fn stroke(out: &mut String, line: &Line, path: &str) {
    let dashes = if line.is_dashed { "5 3" } else { "none" };
    let _ = write!(
        out,
        r#"<path d="{path}" fill="none" stroke="{}" stroke-width="1.7" stroke-linejoin="round" stroke-dasharray="{dashes}"/>"#,
        line.color
    );
}

fn text(out: &mut String, x: f64, y: f64, anchor: &str, text: &str) {
    let _ = write!(
        out,
        r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#,
        escape(text)
    );
}

/// Returns the smallest and the largest value.
fn range(values: impl Iterator<Item = f64>) -> (f64, f64) {
    let pairs = values.map(|value| (value, value));
    pairs.reduce(|(low, high), (value, _)| (low.min(value), high.max(value))).unwrap_or_default()
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn step(minimum: f64) -> f64 {
    let unit = 10f64.powf(minimum.log10().floor());
    [1.0, 2.0, 5.0]
        .map(|factor| factor * unit)
        .into_iter()
        .find(|step| *step >= minimum)
        .unwrap_or(10.0 * unit)
}

fn label(value: f64) -> String {
    match value {
        1e6.. => format!("{} M", label(value / 1e6)),
        1e3.. => group_digits(value.round() as u64),
        _ => format!("{value:.4}").trim_end_matches('0').trim_end_matches('.').to_owned(),
    }
}
