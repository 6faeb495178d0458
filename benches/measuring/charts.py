"""Bar charts of the engines, as SVG."""

from .engines import OURS, Metric
from .subject import number

WIDTH = 680
# Where the longest bar ends.
RIGHT = 590


def chart(panels: dict[str, Metric], footer: str, left: int) -> str:
    """Draws one group of bars under each title, the best engine first. The bars begin at `left`."""
    lines = []
    top = 10
    for title, metric in panels.items():
        better = "higher" if metric.more_is_better else "lower"
        lines.append(f'<text x="10" y="{top + 14}" font-weight="bold">{title} ({better} is better)</text>')
        top += 24
        values = {name: metric.medians[name] for name in metric.ranking()}
        for name, value in values.items():
            length = max(1, round((RIGHT - left) * value / max(values.values())))
            colour = "#1f5fa8" if name in OURS else "#b0b0b0"
            lines.append(
                f'<text x="{left - 8}" y="{top + 12}" text-anchor="end">{name}</text>'
                f'<rect x="{left}" y="{top}" width="{length}" height="15" fill="{colour}"/>'
                f'<text x="{left + length + 6}" y="{top + 12}">{number(value)}</text>'
            )
            top += 19
        top += 10
    lines.append(f'<text x="10" y="{top + 10}" fill="#555">{footer}</text>')
    height = top + 20
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([head, f'<rect width="{WIDTH}" height="{height}" fill="white"/>', *lines, "</svg>", ""])
