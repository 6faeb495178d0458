"""The faults. Each heals what it has done before it returns."""

import json
import os
import signal
import time
from collections.abc import Callable
from random import Random

from deployment import Deployment
from ledger import Breach
from machines import Machine, drop_packets, throttle
from postgres import Postgres
from programs import Node

DAY = 86400
# A site that has failed as the primary gets no offer until another has served for a minute, and has reported that (F15).
STEADY_SECONDS = 75


class Episode:
    def __init__(self, sites: Deployment, number: int, random: Random) -> None:
        self.sites = sites
        self.number = number
        self.random = random
        self.lease = sites.setup.lease
        self.primary = sites.primary()
        self.standbys = random.sample([machine for machine in sites.machines if machine is not self.primary], 2)
        self.victim = random.choice([self.primary, self.standbys[0]])
        # The seconds from the loss of the primary to the next commit.
        self.outage: float | None = None

    def tell(self, text: str) -> None:
        self.sites.log.write("test", f"== {text}")

    def linger(self, least: float = 0.2, most: float = 3) -> None:
        """Waits for some leases."""
        self.sites.wait(self.random.uniform(least, most) * self.lease)
        self.tell("the wait is over")

    def cut_off(self, *machines: Machine, from_clients: bool = False) -> None:
        addresses = [machine.store_address for machine in machines] + [machine.address for machine in machines if from_clients]
        # Without its answers a request may have had its effect.
        if self.random.random() < 0.5:
            self.tell(f"packets of {addresses} are dropped")
            drop_packets(of=addresses)
        else:
            self.tell(f"packets to {addresses} are dropped")
            drop_packets(to=addresses)

    def await_successor(self, since: float) -> None:
        commit = self.sites.until("another site commits", lambda: self.sites.ledger.first_commit(since, self.primary.name), pause=0.05)
        self.outage = commit.ended - since
        self.tell(f"{commit.site} commits after {self.outage:.1f} s")

    def replace_primary(self) -> None:
        since = time.monotonic()
        self.primary.kill()
        self.await_successor(since)

    def reboot_with(self, machine: Machine, clock_rate: float) -> None:
        machine.kill()
        machine.clock_rate = clock_rate
        self.sites.boot(machine)

    def kill(self) -> None:
        self.replace_primary()
        self.sites.boot(self.primary)

    def lose(self) -> None:
        self.replace_primary()
        for disk in self.primary.disks:
            disk.wipe()
        self.sites.boot(self.primary)

    def stop(self) -> None:
        since = time.monotonic()
        self.primary.send(signal.SIGSTOP)
        # The kernel of a machine that hangs does not answer either.
        drop_packets(to=[self.primary.address])
        self.await_successor(since)
        drop_packets()
        self.linger(0, 0.3)
        self.primary.send(signal.SIGCONT)

    def partition(self) -> None:
        since = time.monotonic()
        self.cut_off(self.primary, from_clients=self.random.random() < 0.5)
        self.await_successor(since)
        self.linger(0, 0.5)
        drop_packets()

    def restart(self) -> None:
        index = self.random.randrange(len(self.victim.processes))
        self.victim.processes[index].kill()
        self.victim.processes[index] = self.sites.spawn(self.victim, index)

    def reboot_all(self) -> None:
        for machine in self.sites.machines:
            machine.kill()
        for machine in self.random.sample(self.sites.machines, 3):
            self.sites.boot(machine)
            self.linger(0, 1)

    def stutter(self) -> None:
        """The primary returns at about the time at which the standbys claim its place."""
        for _ in range(3):
            machine = self.sites.primary()
            self.tell(f"{machine.name} is stopped")
            machine.send(signal.SIGSTOP)
            self.linger(0.7, 1.4)
            machine.send(signal.SIGCONT)
            self.linger(0.2, 1)

    def flap(self) -> None:
        for _ in range(4):
            self.cut_off(*self.random.sample(self.sites.machines, self.random.randint(1, 3)))
            self.linger(0.3, 1.6)
        drop_packets()

    def kill_successors(self) -> None:
        """The standbys die at about the time of a promotion."""
        self.primary.kill()
        self.linger(0.9, 1.6)
        for machine in self.standbys:
            machine.kill()
        first, *others = self.random.sample(self.sites.machines, 3)
        since = time.monotonic()
        self.sites.boot(first)
        self.sites.until(f"{first.name} commits alone", lambda: self.sites.ledger.first_commit(since))
        for machine in others:
            self.sites.boot(machine)

    def lagging_successor(self) -> None:
        self.cut_off(*self.standbys)
        self.linger()
        self.primary.send(signal.SIGSTOP)
        drop_packets()
        self.lose()

    def await_ready_sites(self) -> None:
        """A primary gives way only to a site that is ready."""

        def are_ready() -> bool:
            machine = self.sites.primary()
            sites = json.loads(machine.output)["sites"] if machine.command("cluster status", "--json") else {}
            return [site["state"] for site in sites.get("list", [])].count("ready") >= 2

        self.sites.until("both standbys are ready", are_ready, pause=1)
        self.primary = self.sites.primary()

    def gives_way(self, fault: Callable[[], None]) -> None:
        if self.number > 1:
            self.sites.wait(STEADY_SECONDS)
        self.await_ready_sites()
        since = time.monotonic()
        fault()
        self.await_successor(since)

    def shut_down(self) -> None:
        self.gives_way(lambda: self.primary.shut_down())
        self.sites.boot(self.primary)

    def hang_server(self) -> None:
        self.gives_way(lambda: self.signal_server(signal.SIGSTOP))

    def signal_server(self, number: signal.Signals) -> None:
        self.sites.until("the primary has a status", lambda: self.primary.command("cluster status", "--json"))
        os.kill(json.loads(self.primary.output)["server_pid"], number)

    def break_server(self) -> None:
        """The server crashes, and its program can no longer be run."""

        def fault() -> None:
            self.primary.programs.joinpath("postgres").chmod(0)
            self.signal_server(signal.SIGKILL)

        self.gives_way(fault)
        self.primary.programs.joinpath("postgres").chmod(0o755)

    def fill_primary(self) -> None:
        def fault() -> None:
            for disk in self.primary.disks:
                disk.fill()
            if isinstance(self.sites, Postgres):
                self.sites.write_much(self.primary)

        self.gives_way(fault)
        for disk in self.primary.disks:
            disk.free()

    def slow_link(self) -> None:
        self.gives_way(lambda: throttle(self.primary.store_address))
        drop_packets()

    def maintenance(self) -> None:
        """The primary stays away for several leases, and is the primary again."""
        self.primary = self.sites.at_primary("settings", "failover=off")
        self.sites.wait(2 + self.lease)
        self.primary = self.sites.primary()
        self.primary.shut_down()
        since = time.monotonic()
        self.linger(2, 3)
        self.sites.boot(self.primary)
        commit = self.sites.until("the primary commits", lambda: self.sites.ledger.first_commit(since))
        if commit.site != self.primary.name:
            raise Breach(f"{commit.site} has taken over although failover was paused")
        self.sites.at_primary("settings", "failover=on")

    def stop_bucket(self) -> None:
        self.sites.minio.process.send(signal.SIGSTOP)
        self.linger(0.5, 5)
        self.sites.minio.process.send(signal.SIGCONT)

    def kill_bucket(self) -> None:
        self.sites.minio.process.kill()
        if self.random.random() < 0.5:
            self.restart()
        self.linger(0.5, 5)
        self.sites.minio.start()

    def switch(self) -> None:
        since = time.monotonic()
        self.primary = self.sites.at_primary("switch")
        self.await_successor(since)

    def lose_az(self) -> None:
        self.random.choice(self.victim.disks).wipe()
        self.linger(0, 1)
        if self.random.random() < 0.5:
            self.kill()
        self.sites.settle()
        self.sites.verify(self.victim)

    def full_disks(self) -> None:
        disks = self.random.sample(self.victim.disks, self.random.choice([1, 3]))
        self.tell(f"{len(disks)} disks of {self.victim.name} are full")
        for disk in disks:
            disk.fill()
        self.linger()
        if self.random.random() < 0.7:
            self.kill()
            self.linger()
        for disk in disks:
            disk.free()

    def clock_jump(self) -> None:
        """Only the library's wall clock jumps, so that the store still accepts the signatures."""
        nodes = [process for process in self.victim.processes if isinstance(process, Node)]
        seconds = self.random.choice([-400, -1, 1, 400]) * DAY
        self.tell(f"the clock of {self.victim.name} jumps by {seconds} s")
        for node in nodes:
            node.ask("clock", seconds=seconds)
        self.linger(0.5, 1)
        self.stop()
        for node in nodes:
            node.ask("clock")

    def fast_clock(self) -> None:
        """A standby takes the place of a primary that is well, and still has its lease."""
        machine = self.standbys[0]
        usual = machine.clock_rate
        self.reboot_with(machine, clock_rate=10)
        # A busy machine may be too slow to claim between two renewals.
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline and self.sites.primary() is not machine:
            self.sites.wait(0.2)
        self.reboot_with(machine, clock_rate=usual)

    def rewind(self) -> None:
        name = f"before-{self.number}"
        with self.sites.clients_paused():
            lists = self.sites.agree()
            self.primary = self.sites.at_primary("snapshot", name)
        if self.random.random() < 0.5:
            self.kill()
        self.sites.settle()
        with self.sites.clients_paused():
            machine = self.sites.at_primary("backtrack", "--to", name)
            if self.random.random() < 0.5:
                machine.kill()
                self.sites.until("another site takes over", self.sites.writers)
                self.sites.boot(machine)
            self.sites.until("all sites show the snapshot", lambda: all(it == lists for it in self.sites.read_all().values()))
            if isinstance(self.sites, Postgres):
                self.sites.disconnect()
            self.sites.ledger.rewind(lists)

    def fork(self) -> None:
        """A switch takes a fork along. So does a fail-over, once the fork is shipped."""
        name = f"fork-{self.number}"
        get = ["get", "marks", "name", "--fork", name]
        self.sites.at_primary("fork", name)
        self.primary = self.sites.at_primary("put", "marks", "name", name, "--fork", name)
        if self.random.random() < 0.5:
            self.switch()
        else:
            self.sites.until("all sites have the fork", lambda: all(machine.command(*get) for machine in self.sites.machines), pause=2)
            # A primary does not rejoin by itself while it has log of a fork that it has not noted as shipped.
            self.sites.wait(5)
            self.kill()
        if self.sites.at_primary(*get).output.strip() != name:
            raise Breach(f"{name} has lost a commit")

    def recode(self) -> None:
        self.primary = self.sites.at_primary("cold", self.random.choice(["2+4", "3+3", "off"]))
        self.sites.at_primary("compact")
        self.random.choice([self.kill, self.lose])()

    def sleep(self) -> None:
        with self.sites.clients_paused():
            if isinstance(self.sites, Postgres) and "sleep" in self.sites.setup.features:
                self.sites.fall_asleep()
            self.linger(2, 3)
            self.primary.send(signal.SIGSTOP)
        self.kill()

    def force_off(self) -> None:
        """Does what the manual forbids: leaves the mode by force while the standbys run. The ledger must report the loss."""
        self.cut_off(self.primary)
        self.primary.command("settings", "backup-sync=off", "--force")
        self.linger(2, 2)
        self.lose()
        drop_packets()


def by_name(*faults: Callable[[Episode], None]) -> dict[str, Callable[[Episode], None]]:
    return {fault.__name__.replace("_", "-"): fault for fault in faults}


LOSSES = by_name(Episode.kill, Episode.lose, Episode.stop, Episode.partition)
OF_PROGRAMS = by_name(Episode.clock_jump, Episode.fast_clock)
OF_SERVERS = by_name(Episode.shut_down, Episode.hang_server, Episode.break_server, Episode.fill_primary, Episode.slow_link, Episode.maintenance)
USUAL = (
    LOSSES
    | OF_PROGRAMS
    | OF_SERVERS
    | by_name(Episode.restart, Episode.reboot_all, Episode.stutter, Episode.flap, Episode.kill_successors, Episode.lagging_successor)
    | by_name(Episode.stop_bucket, Episode.kill_bucket, Episode.lose_az, Episode.full_disks)
    | by_name(Episode.switch, Episode.rewind, Episode.fork, Episode.recode, Episode.sleep)
)
ALL = USUAL | by_name(Episode.force_off)
