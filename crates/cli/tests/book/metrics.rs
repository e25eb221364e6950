//! Generates `docs/metrics.md` from the descriptions that a server exports.

use raftmap_node::observe::metrics::{METRICS, Metric};

use crate::generated::{check, escaped};

#[test]
fn the_page_of_metrics_matches_the_program() {
    // Not sorted, because some descriptions refer to the one before.
    let metrics = METRICS.to_vec();
    let mut text = "\n| Metric | Meaning |\n|---|---|\n".to_owned();
    for Metric { name, kind, labels, help } in metrics {
        let kind = format!("{kind:?}").to_lowercase();
        let labels = if labels.is_empty() { String::new() } else { format!(" by `{}`", labels.join("`, `")) };
        text.push_str(&format!("| `{name}`<br>{kind}{labels} | {} |\n", escaped(help)));
    }
    check("metrics.md", &text);
}
