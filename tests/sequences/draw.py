"""Draws the steps of a seed. The first ones make a kind of volume, and the rest come from the table of rules."""

from dataclasses import replace
from random import Random

from call import ANY_COMMAND, ANY_READ, RULES
from model import Step

CONFLICTS = [("--header", "--columns"),
             ("--pack", "--no-pack"), ("--stagger", "--no-stagger"), ("--visible", "--settled"), ("--rescue", "--branch")]
FORK = Step("fork", words=("f",))
BACKUP = Step("backup run", words=("x",))
FOLLOW = Step("follow", "x", words=("b",))
# The steps that make each kind of volume from the volume `a`, and its name and fork.
KINDS = {
    "first": ([], "a", ""),
    "fork": ([FORK], "a", "f"),
    "fork of a fork": ([FORK, Step("fork", fork="f", words=("g",))], "a", "f/g"),
    "clone": ([Step("clone", words=("b",))], "b", ""),
    "restored": ([BACKUP, Step("restore", "x", words=("b",))], "b", ""),
    "standby": ([BACKUP, FOLLOW], "b", ""),
    "promoted": ([BACKUP, FOLLOW, Step("promote", "b")], "b", ""),
}
# How the volume `a` begins. The two lengths have no common factor, so consecutive seeds go through all pairs.
ORIGINS = ["empty", "written", "encrypted", "later release", "forked", "coded", "release 0.1.0", "encrypted and forked",
           "fork of release 0.3.0", "later release"]
# Every so many seeds have a database server.
SERVER_EVERY = 41


class Drawer:
    def __init__(self, seed, world, has_kills):
        self.seed = seed
        self.random = Random(seed)
        self.world = world
        self.has_kills = has_kills
        self.values = 0
        # Each seed prefers some rules, so that rare pairs of them meet.
        self.weights = [rule.weight * self.random.choice([0.2, 1, 1, 3]) for rule in RULES.values()]

    def choose(self, alternatives):
        self.values += 1
        return self.random.choice(alternatives.split("|")).replace("NEW", f"v{self.values}")

    def step(self, name, family="a", fork=""):
        rule = RULES[name]
        chance = self.random.random
        flags = {flag: self.choose(values) for flag, values in rule.flags.items() if chance() < (0.07 if flag in ANY_READ else 0.25)}
        if rule.is_command:
            flags |= {flag: value for flag, value in ANY_COMMAND.items() if chance() < (0.3 if flag == "--destroy" else 0.06)}
        for first, second in CONFLICTS:
            if first in flags:
                flags.pop(second, None)
        # After a kill it may rightly show an older state.
        if self.world.has_killed or self.world.processes:
            flags.pop("--settled", None)
        return Step(name, family, fork, tuple(map(self.choose, rule.words)), tuple(flags.items()), self.random.randrange(6))

    def origin(self):
        origin = ORIGINS[self.seed % len(ORIGINS)]
        if origin in RULES:
            yield self.step(origin)
            return
        create = self.step("create")
        keys = self.choose("1.key|1.key,2.key" if "encrypted" in origin else "plain|plain|plain|1.key")
        flags = tuple(flag for flag in create.flags if flag != ("--template", "production"))
        yield replace(create, words=(self.choose("a|a0,a1,a2"), keys), flags=flags)
        if origin != "empty":
            yield self.step("put")
            yield Step("note the time")
        if "forked" in origin:
            yield Step("fork", words=("g",))
            yield self.step("put", fork="g")
        if origin == "coded":
            yield Step("import", words=("large",))
            yield Step("cold", words=(self.choose("2+4|3+3"),))

    def place(self, on, favorite):
        """A family and a fork for a rule, if there is any."""
        world = self.world
        names = {"bucket": world.bucket_names(), "either": list(world.families)}.get(on, world.volume_names())
        places = [(name, fork) for name in names for fork in ([""] if on in ("root", "bucket", "nothing") else world.families[name].volumes)]
        weights = [6 if place == favorite else 3 if place[0] == favorite[0] else 1 for place in places]
        return self.random.choices(places, weights)[0] if places else None

    def steps(self):
        """Each step is drawn after the one before it has run."""
        yield from self.origin()
        if self.seed % SERVER_EVERY == 0:
            yield self.step(self.choose("serve|serve|postgres|mariadb|cluster import"))
        steps, *favorite = list(KINDS.values())[self.seed % len(KINDS)]
        yield from steps
        while True:
            name = self.random.choices(list(RULES), self.weights)[0]
            rule = RULES[name]
            place = self.place(rule.on, tuple(favorite))
            if not place or not rule.suits(self.world, *place):
                continue
            step = replace(self.step(name, *place), tries_refusal=self.random.random() < 0.3)
            luck = self.random.random()
            if luck < 0.02 and rule.is_command:
                step = replace(step, key=None)
            elif luck < 0.2 and rule.after_kill and self.has_kills and not self.world.processes:
                step = replace(step, kill=round(luck, 3))
            yield step
