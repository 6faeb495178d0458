//! The shapes from which the charts of `bench` and `torture` are made, as elements of SVG.

/// A place in a picture: the distances from the left and from the top.
pub type Point = (f64, f64);

/// A whole picture on white. Later elements cover earlier ones.
pub fn picture(width: f64, height: f64, elements: &[String]) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{}\n</svg>\n",
        elements.join("\n")
    )
}

/// Text whose `anchor` lies at the point: `start`, `middle` or `end`.
pub fn label(at: Point, anchor: &str, words: &str) -> String {
    text(at, &format!("text-anchor=\"{anchor}\""), words)
}

/// Text with these attributes of SVG.
pub fn text((x, y): Point, attributes: &str, words: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" {attributes}>{}</text>", words.replace('&', "&amp;").replace('<', "&lt;"))
}

pub fn grid_line((x1, y1): Point, (x2, y2): Point) -> String {
    format!("<path d=\"M{x1:.1} {y1:.1}L{x2:.1} {y2:.1}\" stroke=\"#dddddd\"/>")
}

pub fn polyline(points: impl IntoIterator<Item = Point>, colour: &str, is_dashed: bool) -> String {
    let points: Vec<String> = points.into_iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    let dashes = if is_dashed { " stroke-dasharray=\"6 4\"" } else { "" };
    format!(
        "<polyline fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\"{dashes} points=\"{}\"/>",
        points.join(" ")
    )
}

/// A horizontal bar. The point is its upper left corner.
pub fn bar((x, y): Point, width: f64, colour: &str) -> String {
    format!("<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"12\" fill=\"{colour}\"/>")
}

pub fn dot((x, y): Point, colour: &str) -> String {
    format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"1.5\" fill=\"{colour}\"/>")
}
