//! Draws a run: a panel for each measure.

use std::path::Path;
use std::{fs, io};

use plotters::prelude::*;

use super::trend::{Measure, Series};

const FONT: (&str, u32) = ("sans-serif", 14);
/// People with colour blindness can distinguish these (Okabe and Ito).
const COLOURS: [RGBColor; 3] = [RGBColor(0, 114, 178), RGBColor(0, 158, 115), RGBColor(213, 94, 0)];

pub(super) fn write(series: &[Series], file: &Path) -> io::Result<()> {
    let mut svg = String::new();
    draw(series, SVGBackend::with_string(&mut svg, (900, 560))).map_err(io::Error::other)?;
    fs::write(file, svg)
}

fn draw(series: &[Series], backend: SVGBackend<'_>) -> Result<(), DrawingAreaErrorKind<io::Error>> {
    let root = backend.into_drawing_area();
    root.fill(&WHITE)?;
    for (area, lines) in root.split_evenly((2, 2)).iter().zip(series.chunk_by(|a, b| a.measure == b.measure))
    {
        // The latencies of different loads are far apart.
        let is_logarithmic = lines[0].measure == Measure::Latency;
        let scaled = move |&(minute, value): &(f64, f64)| {
            (minute, if is_logarithmic { value.max(1.0).log10() } else { value })
        };
        let points = || lines.iter().flat_map(|line| &line.points).map(scaled);
        let (end, top) = points().fold((1.0, 1.0), |(end, top), (x, y)| (x.max(end), y.max(top)));
        let mut chart = ChartBuilder::on(area)
            .caption(lines[0].measure.title(), FONT)
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(48)
            .build_cartesian_2d(0.0..end, 0.0..top * 1.6)?;
        let label = |y: &f64| format!("{:.0}", if is_logarithmic { 10_f64.powf(*y) } else { *y });
        let mut mesh = chart.configure_mesh();
        mesh.x_desc("minutes").x_label_formatter(&|x| format!("{x}")).y_labels(6).y_label_formatter(&label);
        mesh.label_style(FONT).max_light_lines(0).bold_line_style(BLACK.mix(0.1)).draw()?;
        for (line, colour) in lines.iter().zip(COLOURS) {
            let style = colour.stroke_width(2);
            let drawn = chart.draw_series(LineSeries::new(line.points.iter().map(scaled), style))?;
            drawn.label(&line.of).legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
        }
        chart.configure_series_labels().position(SeriesLabelPosition::UpperRight).label_font(FONT).draw()?;
    }
    root.present()
}
