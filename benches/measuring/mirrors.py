"""The table `mirrors`. Each work of the comparison is a subject, and can be measured alone."""

from functools import partial
from typing import Any

from .comparison import side, slices, tables
from .comparison.storage import MODELLED
from .comparison.works import BTRFS, WORKS, Work
from .subject import Job, Sizes, Subject, Table

GROUP = "mirrors"
PEERS = ("mirror", "raid1c3", "replicas")


def measure(work: Work, job: Job) -> Any:
    return slices.compare(job, work, [side.Side("quorate", job.programs["quorate"]), *map(side.Side, PEERS)])


def show(results: Any, sizes: Sizes) -> Table:
    """One subject alone. It fails if a figure of any table is missing."""
    rows = [tables.Row(**results, sizes=sizes)]
    tables.details(rows)
    return tables.summary(rows)[0]


SUBJECTS = [
    Subject(
        name,
        partial(measure, work),
        show,
        sizes=work.sizes,
        seconds=work.seconds,
        needs=(*work.needs, *BTRFS),
        more_packages=("modeldisk",) if work.storage is MODELLED else (),
        group=GROUP,
        least={size: work.sizes[size][0] for size in ["seconds", "rewrites"] if size in work.sizes} | {"rounds": 2},
    )
    for name, work in WORKS.items()
]
