"""Commands that keep a volume open beside the later steps."""

from call import DONE, POINT, rule, skip_if
from checks import state_behind
from model import require


def has_writer(world, name, fork):
    return world.running("writer", family=name, fork=fork)


def has_files_open(call):
    return any(writer.mount or writer.server for writer in call.writers)


@rule("run", flags={"--heir": "0|3", "--address": "127.0.0.1:9", "--silent-after": "1m", "--mount": "DIR"}, weight=3)
def run(call):
    skip_if(has_files_open(call) or call.family.role != "primary" or call.step.key is None or call.writers and "--mount" in call.flags)
    # A busy machine must not cause a fail-over.
    call.flags["--silent-after"] = "1m"
    if "--mount" in call.flags:
        call.flags["--mount"] = call.new_directory("mount")
    word = "\n" if call.writers else "writ"
    call.start("writer", call.path, mount=call.flags.get("--mount"), is_ready=lambda process: word in process.output("out"))


@rule("mount", flags={"--cache": "16MiB", "--cache-postgres": "", "--scratch": "", "--at": POINT}, weight=3)
def mount(call):
    state = call.reads()
    is_scratch = call.flags.keys() & {"--scratch", "--at"}
    # A standby does not hold the state of a scratch fork.
    skip_if(is_scratch and call.family.role != "primary")
    call.may_fail_if(len(is_scratch) == 2)
    if not is_scratch:
        call.commits()
    directory = call.new_directory("mount")
    call.start("scratch" if is_scratch else "writer", call.path, directory, mount=directory, state=state if is_scratch else None)


@rule("write to the mounts", "small|medium f1|f2", is_command=False, weight=15,
      suits=lambda world, name, fork: any(process.mount for process in world.running(family=name, fork=fork)))
def write_to_mounts(call, source, name):
    skip_if(call.family.role != "primary")
    for process in call.world.running(family=call.step.family, fork=call.fork):
        if process.mount:
            state_behind(call.world, process).files[name] = call.world.input_file(source)
            call.world.shell.must(f"dd if={source} of={process.mount}/{name} bs=1M conv=fsync status=none")


@rule("end the processes", "TERM|TERM|KILL", is_command=False, weight=15,
      suits=lambda world, name, fork: world.running(family=name, fork=fork))
def end_processes(call, how):
    processes = call.world.running(family=call.step.family, fork=call.fork)
    skip_if(not processes)
    call.world.end(processes, how)
    call.world.has_killed |= how == "KILL"
    for process in processes if how == "TERM" and call.family.role != "replaced" else []:
        require(process.popen.returncode in DONE or process.job == "exporter", "a stop fails", process.output("err")[-800:])


@rule("metrics", flags={"--listen": "127.0.0.1:0"}, weight=0.5)
def metrics(call):
    call.needs_no_key()
    call.start("exporter", call.path) if "--listen" in call.flags else call.run(call.path)


@rule("who", weight=0.3)
@rule("members", weight=0.3)
def who(call):
    call.needs_no_key()
    call.may_fail_if(not call.writers)
    call.run(call.path)


@rule("hand-over", weight=3, suits=has_writer)
def hand_over(call):
    call.needs_no_key()
    call.must_fail_if(len(call.writers) < 2, "there is no candidate")
    call.run(call.path)


@rule("drill", flags={"--az": "0|1|2", "--slot": "0|3|5", "--writer": "", "--for": "1s"}, weight=3, suits=has_writer)
def drill(call):
    skip_if(len(call.flags.keys() & {"--az", "--slot", "--writer"}) != 1 or call.family.weak_disk is not None)
    call.flags["--for"] = "1s"
    call.may_fail_if(not call.writers or "--writer" in call.flags or call.family.is_partial)
    call.run(call.path)
    call.family.weak_disk = int(call.flags.get("--az", int(call.flags.get("--slot", 0)) // 2))
