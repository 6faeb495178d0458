"""Makes a failing sequence short."""

from dataclasses import replace


def simpler_forms(step):
    """The step with fewer flags, the boldest change first."""
    if len(step.flags) > 1:
        yield replace(step, flags=())
    for flag in step.flags:
        yield replace(step, flags=tuple(other for other in step.flags if other != flag))
    if step.kill:
        yield replace(step, kill=0)


def shrink(steps, fails):
    """Leaves out steps and flags for as long as `fails` says that the rest has the same failure.

    >>> from model import Step
    >>> steps = [Step(str(n), flags=("a", "b", "c")) for n in range(20)]
    >>> short = shrink(steps, lambda steps: {"3", "11"} <= {step.rule for step in steps if "b" in step.flags})
    >>> [(step.rule, step.flags) for step in short]
    [('3', ('b',)), ('11', ('b',))]
    """
    size = len(steps)
    while size > 1:
        size = max(1, size // 3)
        for end in range(len(steps), 0, -size):
            rest = steps[: max(0, end - size)] + steps[end:]
            if fails(rest):
                steps = rest
    for at in range(len(steps)):
        while simpler := next(filter(fails, ([*steps[:at], step, *steps[at + 1 :]] for step in simpler_forms(steps[at]))), None):
            steps = simpler
    return steps
