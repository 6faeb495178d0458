"""Compares the rules with the help, which the command prints from its own table."""

import re
import subprocess

import rules  # noqa: F401
from call import ANY_COMMAND, ANY_READ, RULES

# These take neither a volume nor a bucket.
WITHOUT_VOLUME = {"demo", "completions", "man", "torture", "sim", "explore", "bench heal", "bench checkpoint", "bench scale", "bench churn"}
GLOBAL_FLAGS = {*ANY_COMMAND, *ANY_READ, "--key", "--fork", "--help", "--version"}


def help_pages(*words):
    text = subprocess.run(["quorate", *words, "-h"], capture_output=True, text=True, check=True).stdout
    yield " ".join(words), text
    for name in re.findall(r"^  ([a-z][a-z-]*)  +[A-Z]", text, re.MULTILINE):
        if name != "help":
            yield from help_pages(*words, name)


def mismatches():
    pages = dict(help_pages())
    for name, text in pages.items():
        usage = re.search(r"^Usage: .*", text, re.MULTILINE)[0]
        if name in WITHOUT_VOLUME and not re.search("VOLUME|URL", usage):
            continue
        is_drawn = name in RULES and RULES[name].weight > 0
        if not is_drawn and not usage.endswith("<COMMAND>"):
            yield f"no rule draws `quorate {name}`"
        flags = set(re.findall(r"^  (?:-\w, |    )(--[a-z-]+)", text, re.MULTILINE))
        for flag in (flags ^ set(RULES[name].flags if is_drawn else [])) - GLOBAL_FLAGS:
            yield f"only the {'help' if flag in flags else 'rule'} of `quorate {name}` has {flag}"
    yield from (f"there is no command `{name}`" for name, rule in RULES.items() if rule.is_command and name not in pages)
