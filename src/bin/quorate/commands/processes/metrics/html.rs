//! The parts of the status page. Text gets into a page only through these functions, which escape it.

use quorate::Severity;
use quorate::printable::printable;
use std::fmt::{self, Display};

/// The coordinates of a [`plot`]. The style sheet decides its size on the screen.
pub const PLOT_WIDTH: f64 = 1000.0;
pub const PLOT_HEIGHT: f64 = 100.0;

/// Markup in which all text is escaped.
#[derive(Clone, Default)]
pub struct Html(String);

/// The colour of a word. The word itself always tells the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tone {
    Good,
    Plain,
    Warning,
    Critical,
}

impl Tone {
    pub fn of(severity: Severity) -> Tone {
        match severity {
            Severity::Notice => Tone::Plain,
            Severity::Warning => Tone::Warning,
            _ => Tone::Critical,
        }
    }

    /// The tone of a volume whose worst condition has this severity.
    pub fn overall(worst: Option<Severity>) -> Tone {
        worst.filter(|worst| *worst > Severity::Notice).map_or(Tone::Good, Tone::of)
    }

    pub fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Plain => "plain",
            Tone::Warning => "warning",
            Tone::Critical => "critical",
        }
    }
}

impl Display for Html {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<I: IntoIterator<Item = Html>>(parts: I) -> Html {
        Html(parts.into_iter().map(|part| part.0).collect())
    }
}

pub fn text(text: impl Display) -> Html {
    let escapes = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    Html(escapes.into_iter().fold(printable(text), |text, (sign, escape)| text.replace(sign, escape)))
}

/// A message, whose commands stand between backticks.
pub fn message(message: &str) -> Html {
    if !message.matches('`').count().is_multiple_of(2) {
        return text(message);
    }
    let part = |(number, part)| if number % 2 == 1 { element("code", "", [text(part)]) } else { text(part) };
    message.split('`').enumerate().map(part).collect()
}

pub fn element(name: &'static str, class: &'static str, parts: impl IntoIterator<Item = Html>) -> Html {
    let class = if class.is_empty() { String::new() } else { format!(" class=\"{class}\"") };
    Html(format!("<{name}{class}>{}</{name}>", Html::from_iter(parts)))
}

pub fn badge(tone: Tone, word: impl Display) -> Html {
    element("b", tone.class(), [text(word)])
}

/// A sentence in the place of a table, or below it.
pub fn remark(remark: &str) -> Html {
    element("p", "", [message(remark)])
}

pub fn section(title: &'static str, parts: impl IntoIterator<Item = Html>) -> Html {
    element("section", "", [element("h2", "", [text(title)])].into_iter().chain(parts))
}

/// Each cell also has its column's name, which a narrow screen shows beside it.
pub fn table<const N: usize>(names: [&'static str; N], rows: impl IntoIterator<Item = [Html; N]>) -> Html {
    let head = element("tr", "", names.map(|name| element("th", "", [text(name)])));
    let cell = |(name, cell): (&str, Html)| Html(format!("<td data-name=\"{name}\"><div>{cell}</div></td>"));
    let rows = rows.into_iter().map(|row| element("tr", "", names.into_iter().zip(row).map(cell)));
    element("table", "", [element("thead", "", [head]), element("tbody", "", rows)])
}

/// Pairs of a name and its value.
pub fn pairs(pairs: impl IntoIterator<Item = (&'static str, Html)>) -> Html {
    let pair = |(name, value)| [element("dt", "", [text(name)]), element("dd", "", [value])];
    element("dl", "", pairs.into_iter().flat_map(pair))
}

/// An SVG image from pairs of a class and a path. `label` is its tooltip, and its text for screen readers.
pub fn plot(class: &'static str, label: &str, paths: impl IntoIterator<Item = (&'static str, String)>) -> Html {
    let path = |(class, path)| Html(format!(r#"<path class="{class}" d="{}"/>"#, text(path)));
    let paths = Html::from_iter(paths.into_iter().map(path));
    let size = format!(r#"viewBox="0 0 {PLOT_WIDTH} {PLOT_HEIGHT}" preserveAspectRatio="none""#);
    Html(format!(r#"<svg class="{class}" role="img" {size}><title>{}</title>{paths}</svg>"#, text(label)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        assert_eq!(text("<i a=\"b\">&amp;'").0, "&lt;i a=&quot;b&quot;&gt;&amp;amp;&#39;");
        assert!(!text("a\u{202e}\u{1b}").0.contains(['\u{202e}', '\u{1b}']));
        assert_eq!(message("run `a <b>` now").0, "run <code>a &lt;b&gt;</code> now");
        assert_eq!(message("one ` <b>").0, "one ` &lt;b&gt;");
    }
}
