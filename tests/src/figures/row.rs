//! A row of figures: how it is judged, and shown.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::verdict::{Samples, Sense};

/// What is measured, and what is asked of it. With a peer the bounds are for the ratio of ours to theirs.
#[derive(Debug, PartialEq)]
pub struct Row<'a> {
    pub work: &'a str,
    pub unit: &'static str,
    pub peer: Option<&'static str>,
    pub sense: Sense,
    pub bar: f64,
    pub goal: Option<f64>,
}

impl Eq for Row<'_> {}

/// One without a peer.
pub const fn row<'a>(work: &'a str, unit: &'static str, sense: Sense, bar: f64, goal: f64) -> Row<'a> {
    Row { work, unit, peer: None, sense, bar, goal: Some(goal) }
}

impl Row<'_> {
    /// Our figures and those of the peer, in the order in which they were taken, as an object.
    pub fn judge(&self, ours: &[f64], theirs: &[f64]) -> Value {
        let ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
        let samples = Samples::new(ours.to_vec());
        let judged = if self.peer.is_some() { Samples::new(ratios) } else { samples.clone() };
        let verdict = |bound: f64| judged.verdict(self.sense, bound).to_string();
        json!({
            "work": self.work, "unit": self.unit, "runs": ours.len(),
            "ours": samples.median(), "ours_min": samples.min(), "ours_max": samples.max(),
            "peer": self.peer, "peer_median": self.peer.map(|_| Samples::new(theirs.to_vec()).median()),
            "ratio": self.peer.map(|_| judged.median()), "ratio_min": self.peer.map(|_| judged.min()),
            "ratio_max": self.peer.map(|_| judged.max()),
            "at_most": self.sense == Sense::AtMost,
            "bar": self.bar, "bar_verdict": verdict(self.bar),
            "goal": self.goal, "goal_verdict": self.goal.map(verdict),
        })
    }
}

/// A number for people.
fn short(value: f64) -> String {
    match value.abs() {
        v if v >= 1e6 => format!("{:.2} M", value / 1e6),
        v if v >= 1e4 => format!("{:.0} k", value / 1e3),
        v if v >= 100.0 => format!("{value:.0}"),
        v if v >= 10.0 => format!("{value:.1}"),
        v if v >= 0.1 || v == 0.0 => format!("{value:.2}"),
        _ => format!("{value:.4}"),
    }
}

/// Objects that [`Row::judge`] gave, one a line, as Markdown with these heads of the first two columns.
pub fn table(work: &str, ours: &str, lines: &str) -> String {
    let mut out =
        format!("| {work} | {ours} | peer | median (spread) | bar | goal |\n|---|---|---|---|---|---|\n");
    for row in lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")) {
        let number = |name: &str| row[name].as_f64().unwrap_or(f64::NAN);
        let text = |name: &str| row[name].as_str().unwrap_or("");
        let sign = if row["at_most"] == true { "≤" } else { "≥" };
        let unit = match text("unit") {
            "events/s" => "/s".to_owned(),
            unit => format!(" {unit}"),
        };
        let (peer, spread, x) = match text("peer") {
            "" => {
                let spread = ["ours", "ours_min", "ours_max"].map(|name| short(number(name)));
                (String::new(), format!("{} ({} to {})", spread[0], spread[1], spread[2]), "")
            }
            peer => {
                let ratios = ["ratio", "ratio_min", "ratio_max"].map(number);
                let spread = format!("{:.2}x ({:.2}x to {:.2}x)", ratios[0], ratios[1], ratios[2]);
                (format!("{peer}: {}{unit}", short(number("peer_median"))), spread, "x")
            }
        };
        let bound =
            |name: &str| format!("{sign} {}{x}: {}", short(number(name)), text(&format!("{name}_verdict")));
        let (bar, goal) = (bound("bar"), if row["goal"].is_null() { String::new() } else { bound("goal") });
        let ours = short(number("ours"));
        _ = writeln!(out, "| {} | {ours}{unit} | {peer} | {spread} | {bar} | {goal} |", text("work"));
    }
    out
}
