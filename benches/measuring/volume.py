"""A healthy volume: options, encryption, and constant overwriting."""

import shutil
from typing import Any

from .subject import Job, Sizes, Subject, Table, median, number

# The label of each row, its flag, and its workload of `quorate bench`.
OPTION_ROWS = [
    ("`stagger(true)`: single commit", "--stagger", "commit_1"),
    ("`io_uring(false)`: single commit", "--threads", "commit_1"),
    ("`pack(true)`: commit of 960 KiB of JSON", "--pack", "load_json"),
    ("`pack(true)`: cold read of JSON", "--pack", "read_cold_json"),
]


def measure_options(job: Job) -> Any:
    """Each run has a new volume, so that it does not pay for reclaiming what another one wrote."""
    quorate = job.programs["quorate"]
    volume = job.at / "volume"
    runs: dict[str, list[Any]] = {words: [] for _, flag, work in OPTION_ROWS for words in [work, f"{work} {flag}"]}
    for turn in range(int(job.sizes["rounds"])):
        for words in list(runs)[:: -1 if turn % 2 else 1]:
            work, *flags = words.split()
            # The command creates a store, which compresses by default.
            if "--pack" not in flags:
                flags.append("--no-pack")
            job.runner.run(quorate, "create", volume)
            lines = job.runner.lines(quorate, "bench", volume, "--json", "--only", work, "--seconds", job.sizes["seconds"], *flags)
            runs[words].append(lines[0][work])
            shutil.rmtree(volume)
    return runs


def show_options(results: Any, sizes: Sizes) -> Table:
    rows = []
    for label, flag, work in OPTION_ROWS:
        rounds = list(zip(results[f"{work} {flag}"], results[work], strict=True))
        rows.append([label, *(median(one[key] / usual[key] for one, usual in rounds) for key in ["p50_us", "cpu_us"])])
    text = (
        "**Options:** each row changes one option, and times are relative to the defaults of a plain `Volume`. "
        f"Medians of {sizes['rounds']} rounds of {sizes['seconds'] / 2:g} s."
    )
    return Table(text, ["Option and workload", "Latency, p50", "CPU time"], rows)


def measure_encryption(job: Job) -> Any:
    return job.runner.named(job.programs["sealed"], job.at, f"--rounds={job.sizes['rounds']}")


def show_encryption(results: Any, sizes: Sizes) -> Table:
    labels = {
        "cold read": "cold read of 16 KiB",
        "1,000 cached reads": "cached read",
        "lone commit": "single commit",
        "100 commits from each of 16 threads": "commits from 16 threads",
    }
    rows = [[label, number(results[name]["encrypted_us"] / results[name]["plain_us"])] for name, label in labels.items()]
    text = (
        f"**Encryption:** medians of alternating runs on {sizes['rounds']} pairs of 64 MiB volumes, using AWS-LC. The pure Rust "
        "cipher (feature `encrypt`) is slower. Pages are cached in decrypted form."
    )
    return Table(text, ["Workload", "Time relative to no encryption"], rows)


def measure_churn(job: Job) -> Any:
    minutes = f"--minutes={job.sizes['minutes']}"
    *samples, summary = job.runner.lines(job.programs["quorate"], "bench", "churn", job.at, "--json", minutes, "--times=100000")
    keys = ["allocated", "user_per_s", "log_per_user"]
    return {"summary": summary, "second_half": {key: [sample[key] for sample in samples[len(samples) // 2 :]] for key in keys}}


def show_churn(results: Any, _: Sizes) -> Table:
    summary = results["summary"]
    samples = results["second_half"]
    text = (
        f"**Continuous overwriting:** {summary['live'] / 1e6:.0f} MB of pages are written {summary['user'] / summary['live']:.0f} times in "
        f"{summary['seconds']:.0f} s, without a cache. A third of the writes are full pages, and the rest change 200 bytes. "
        "Figures are medians over the second half of the run. Throttling keeps the log within its bound, whose fixed part dominates "
        "in a volume this small. An append waits at most 100 ms, so the log can briefly exceed the bound on a busy disk."
    )
    rows = [
        ["pages written, MB/s", median(rate / 1e6 for rate in samples["user_per_s"])],
        ["log bytes per byte written", median(samples["log_per_user"])],
        ["log size per copy, MB", median(size / 1e6 for size in samples["allocated"])],
    ]
    return Table(text, ["Measurement", "Result"], rows)


OPTIONS = Subject("options", measure_options, show_options, sizes={"rounds": (3, 1), "seconds": (2, 1)}, seconds=65, is_detail=True)
ENCRYPTION = Subject("encryption", measure_encryption, show_encryption, sizes={"rounds": (4, 1)}, seconds=25, is_detail=True)
CHURN = Subject("churn", measure_churn, show_churn, sizes={"minutes": (1.0, 0.3)}, seconds=65, is_detail=True)
