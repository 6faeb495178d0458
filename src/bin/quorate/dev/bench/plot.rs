//! Draws lines over time as an SVG: plots one below the other, with axes, grid lines and a legend.

use crate::dev::svg::{self, Area, Drawn, FONT};
use plotters::prelude::*;

const WIDTH: u32 = 900;
/// The height of one plot, with its title and its axis.
const HEIGHT: u32 = 260;
const COLOURS: [RGBColor; 6] = [svg::BLUE, svg::ORANGE, svg::GREEN, svg::PURPLE, svg::GOLD, svg::GREY];

/// One line of a plot.
pub struct Curve {
    pub name: &'static str,
    /// One value for each time. Values that are not finite are left out.
    pub values: Vec<f64>,
    /// The others are compared with it, so it is drawn thinner.
    pub is_bound: bool,
}

pub struct Plot {
    pub title: &'static str,
    pub lines: Vec<Curve>,
}

/// Renders plots that share the same times, in seconds.
pub fn render(title: &str, times: &[f64], plots: &[Plot]) -> std::io::Result<String> {
    svg::picture(title, (WIDTH, HEIGHT * plots.len() as u32 + 30), |area| {
        area.split_evenly((plots.len(), 1)).iter().zip(plots).try_for_each(|(area, plot)| draw(area, times, plot))
    })
}

fn draw(area: &Area<'_>, times: &[f64], plot: &Plot) -> Drawn {
    let mut chart = ChartBuilder::on(area)
        .caption(plot.title, FONT)
        .margin(12)
        .x_label_area_size(24)
        .y_label_area_size(60)
        .build_cartesian_2d(axis(times), axis(plot.lines.iter().flat_map(|line| &line.values)))?;
    chart.configure_mesh().max_light_lines(0).x_label_formatter(&|seconds| format!("{seconds} s")).draw()?;
    for (line, colour) in plot.lines.iter().zip(COLOURS) {
        let points = times.iter().copied().zip(line.values.iter().copied()).filter(|(_, value)| value.is_finite());
        let style = colour.stroke_width(if line.is_bound { 1 } else { 2 });
        let series = chart.draw_series(LineSeries::new(points, style))?;
        series.label(line.name).legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    chart.configure_series_labels().position(SeriesLabelPosition::UpperLeft).background_style(WHITE.mix(0.8)).draw()
}

/// From zero to the highest finite value.
fn axis<'a>(values: impl IntoIterator<Item = &'a f64>) -> std::ops::Range<f64> {
    0.0..values.into_iter().copied().filter(|value| value.is_finite() && *value > 0.0).reduce(f64::max).unwrap_or(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_is_finite_and_never_empty() {
        for (values, end) in [(&[][..], 1.0), (&[0.0], 1.0), (&[0.013, f64::NAN], 0.013), (&[f64::INFINITY, 7.0], 7.0)]
        {
            assert_eq!(axis(values), 0.0..end);
        }
    }

    #[test]
    fn points_lie_where_their_values_are() {
        let line = |name, values: &[f64]| Curve { name, values: values.to_vec(), is_bound: name == "b" };
        let plots = [
            Plot { title: "one & <two>", lines: vec![line("a", &[0.0, 5.0, f64::NAN, 10.0])] },
            Plot { title: "flat", lines: vec![line("b", &[0.0; 4])] },
        ];
        let svg = render("title", &[0.0, 1.0, 2.0, 4.0], &plots).unwrap();
        let curve = svg.lines().find(|line| line.contains("#1F5FA8")).unwrap().split("points=").nth(1).unwrap();
        let numbers = Vec::from_iter(curve.split([' ', ',', '"']).filter_map(|number| number.parse::<i32>().ok()));
        let [left, bottom, x, y, right, top] = numbers[..] else { panic!("{curve}") };
        assert!(left < right && (left + (right - left) / 4).abs_diff(x) <= 1, "{curve}");
        assert!(top < bottom && top.midpoint(bottom).abs_diff(y) <= 1, "{curve}");
        assert!(svg.contains("one &amp; &lt;two&gt;") && svg.trim_end().ends_with("</svg>"), "{svg}");
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
        render("nothing", &[], &plots).unwrap();
    }
}
