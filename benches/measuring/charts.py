"""Bar charts of the engines, as SVG."""

from .engines import OURS, Metric
from .subject import number

WIDTH = 680
# Where the bars begin, and the length of the longest.
LEFT = 100
LONGEST = 490


def chart(panels: dict[str, Metric]) -> str:
    """Draws one group of bars under each title, the best engine first."""
    lines = []
    top = 10
    for title, metric in panels.items():
        better = "higher" if metric.more_is_better else "lower"
        lines.append(f'<text x="10" y="{top + 14}" font-weight="bold">{title} ({better} is better)</text>')
        top += 24
        values = {name: metric.medians[name] for name in metric.ranking() if name != "pages"}
        for name, value in values.items():
            length = max(1, round(LONGEST * value / max(values.values())))
            colour = "#1f5fa8" if name in OURS else "#b0b0b0"
            lines.append(
                f'<text x="{LEFT - 8}" y="{top + 12}" text-anchor="end">{name}</text>'
                f'<rect x="{LEFT}" y="{top}" width="{length}" height="15" fill="{colour}"/>'
                f'<text x="{LEFT + length + 6}" y="{top + 12}">{number(value)}</text>'
            )
            top += 19
        top += 10
    lines.append(f'<text x="10" y="{top + 10}" fill="#555">quorate writes six copies, and the others write one.</text>')
    height = top + 20
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([head, f'<rect width="{WIDTH}" height="{height}" fill="white"/>', *lines, "</svg>", ""])
