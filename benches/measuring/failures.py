"""A volume when something fails: its writer, a disk, two slots, or the machine."""

import secrets
from typing import Any

from . import disks
from .build import find
from .process import Failed, free_port
from .subject import Job, Sizes, Subject, Table, median, number

FILE_SYSTEMS = ("root", "loop", "losetup", "mkfs.ext4", "fsfreeze")
MIB = 1 << 20

# The label of each result of benches/members.rs that the page shows.
MEMBER_ROWS = {
    "killed with 2 GiB": "member failover: killed writer with 2 GiB of memory, ms",
    "stopped beside a frozen AZ": "member failover: stopped writer, one directory frozen, ms",
    "hand-over": "member handover, ms",
}


def measure_members(job: Job) -> Any:
    with disks.file_system(job.runner, job.at / "frozen") as frozen:
        results = job.runner.named(job.programs["members"], job.at, frozen, *(f"--{name}={size}" for name, size in job.sizes.items()))
    if missing := MEMBER_ROWS.keys() - results.keys():
        raise Failed(f"the benchmark has no figure for {', '.join(sorted(missing))}")
    return results


def show_members(results: Any, sizes: Sizes) -> Table:
    rows = [[label, f"{number(results[name]['p50'])} (p90 {number(results[name]['p90'])})"] for name, label in MEMBER_ROWS.items()]
    text = f"Members have {sizes['rounds']} rounds, and a failover ends with the new writer's first commit."
    return Table(text, ["Measurement", "Result"], rows)


def measure_repair(job: Job) -> Any:
    sizes = [f"--{name}={size}" for name, size in job.sizes.items()]
    return job.runner.lines(job.programs["quorate"], "bench", "heal", job.at, "--json", *sizes)[0]


def show_repair(results: Any, sizes: Sizes) -> Table:
    def beside(key: str, baseline: str) -> str:
        return f"{number(results[key] / MIB)} (baseline {number(results[baseline] / MIB)})"

    rows = [
        ["rebuilding a directory, MiB/s of log", beside("rebuild_per_s", "floor_copy_per_s")],
        ["rebuilding while 16 threads commit, MiB/s", number(results["rebuild_beside_per_s"] / MIB)],
        ["commit p99 relative to no repair", number(results["commit_p99_x"])],
        ["scrub, MiB/s across all copies", beside("scrub_per_s", "floor_read_per_s")],
    ]
    text = f"Repair has {sizes['rounds']} rounds on {sizes['mib']:,} MiB of log; its baseline only copies or reads with `O_DIRECT`."
    return Table(text, ["Measurement", "Result"], rows)


def measure_slots(job: Job) -> Any:
    with disks.file_system(job.runner, job.at / "slow") as slow:
        device = disks.device_number(slow)
        # The group can be removed only when the benchmark has ended, and that only when `hang` is thawed.
        with disks.control_group(device) as group, disks.file_system(job.runner, job.at / "hang") as hang:
            in_group = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', group]
            places = ["--at", job.at, "--hang", hang, "--slow", slow, "--device", device, "--group", group]
            sizes = [f"--{name}={size}" for name, size in job.sizes.items()]
            return job.runner.named(*in_group, job.programs["quorate-slots"], *places, *sizes)


def show_slots(results: Any, sizes: Sizes) -> Table:
    rows = []
    for name in ["commit, 1 thread", "commit, 16 threads", "cold read"]:
        rounds = list(zip(results[name]["ill"], results[name]["healthy"], strict=True))
        rows.append([name, *(median(ill[quantile] / healthy[quantile] for ill, healthy in rounds) for quantile in [0, 1])])
    text = (
        f"**Hung and slow disks:** latency relative to a healthy volume, in medians of {sizes['rounds']} alternating rounds of "
        f"{sizes['seconds']} s. For the commits, one copy's file system is frozen and another's device is limited to 20 writes per "
        "second. Each commit must then wait for all four remaining copies, which on a shared disk can still be faster than writing "
        "six. For the read, one device is limited to 200 reads per second."
    )
    return Table(text, ["Workload", "p50", "p99"], rows)


def measure_backup(job: Job) -> Any:
    address = f"127.0.0.1:{free_port()}"
    secret = secrets.token_hex(16)
    variables = {
        "HOME": str(job.at),
        "MINIO_ROOT_USER": "admin",
        "MINIO_ROOT_PASSWORD": secret,
        "MINIO_UPDATE": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_BROWSER": "off",
        "MC_HOST_own": f"http://admin:{secret}@{address}",
    }
    client = {
        "AWS_ACCESS_KEY_ID": "admin",
        "AWS_SECRET_ACCESS_KEY": secret,
        "AWS_ENDPOINT": f"http://{address}",
        "AWS_REGION": "us-east-1",
    }
    minio = (find("minio"), "server", "--quiet", "--address", address, job.at / "minio")
    with job.runner.server(minio, (find("mc"), "--quiet", "mb", "--ignore-existing", "own/backups"), **variables):
        sizes = [f"--{name}={size}" for name, size in job.sizes.items()]
        return job.runner.named(job.programs["backup"], job.at, "s3://backups/measure", *sizes, **client)


def show_backup(results: Any, sizes: Sizes) -> Table:
    commit = results["commit"]
    rows = [
        ["commit p99 relative to no backup", number(commit["p99_beside_us"] / commit["p99_alone_us"])],
        ["standby lag, p50, s", median(results["standby"]["lags_s"])],
        [f"promotion to first commit, slowest of {sizes['rounds']}, s", number(max(results["standby"]["promotions_s"]))],
    ]
    for store in ["near", "far"]:
        restore = results[f"{store} restore"]
        rows.append([f"time to first page when restoring from the {store} bucket, s", number(restore["first_page_s"])])
        rows.append([f"full restore from the {store} bucket, MiB/s", number(restore["mib"] / restore["whole_s"])])
    text = (
        "**Backups:** the *near* bucket is MinIO on the same machine. The *far* bucket adds 20 ms per request and is limited to "
        f"50 MiB/s. `rpo` is 1 s. A volume of {sizes['mib']:,} MiB is restored once from each."
    )
    return Table(text, ["Measurement", "Result"], rows)


def show_synchronous(results: Any, _sizes: Sizes) -> Table:
    stores = [results["near synchronous"], results["far synchronous"]]
    rows = [
        ["plain write to the bucket, p50, ms", *(number(store["bare_us"] / 1000) for store in stores)],
        ["commit p50 relative to that write, 1 thread", *(number(store["one_us"] / store["bare_us"]) for store in stores)],
        ["commit p50 relative to that write, 16 threads", *(number(store["sixteen_us"] / store["bare_us"]) for store in stores)],
        ["loss of the primary to next commit (one run), s", *(number(store["fail_over_s"]) for store in stores)],
    ]
    text = (
        "The *near* bucket is MinIO on the same machine. The *far* bucket adds 50 ms to writes and "
        "20 ms to other requests. The lease is 6 s."
    )
    return Table(text, ["Measurement", "Near", "Far"], rows)


MEMBERS = Subject(
    "members",
    measure_members,
    show_members,
    sizes={"rounds": (5, 1), "pause": (10, 1)},
    seconds=95,
    group="failures",
    is_detail=True,
    needs=FILE_SYSTEMS,
)
REPAIR = Subject(
    "repair",
    measure_repair,
    show_repair,
    sizes={"mib": (768, 256), "rounds": (3, 1), "seconds": (1, 1)},
    seconds=80,
    group="failures",
    is_detail=True,
)
SLOTS = Subject(
    "slots",
    measure_slots,
    show_slots,
    sizes={"rounds": (5, 1), "seconds": (0.8, 0.2)},
    seconds=50,
    is_detail=True,
    needs=(*FILE_SYSTEMS, "blkio", "rocksdb"),
    package="peers",
)
BACKUP = Subject(
    "backup",
    measure_backup,
    show_backup,
    sizes={"rounds": (3, 1), "mib": (256, 16)},
    seconds=75,
    is_detail=True,
    needs=("minio", "mc"),
)
SYNCHRONOUS = Subject(
    "synchronous",
    measure_backup,
    show_synchronous,
    sizes={"rounds": (3, 1), "synchronous": (1, 1)},
    seconds=90,
    needs=("minio", "mc"),
)
