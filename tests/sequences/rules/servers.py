"""Database servers. A server takes seconds to start, so only some sequences have one."""

from call import POINT, rule, skip_if, url
from checks import sql, state_behind

BINDIR = "$(ls -d /usr/lib/postgresql/*/bin | tail -1)"
SERVER = {"--port": "PORT", "--user": "USER", "--bindir": "DIR", "--password-file": "password", "--env": "TZ", "--allow-network": "",
          "--locale": "C", "--cache": "64MiB"}
ALONE = SERVER | {"--at": POINT, "--replica": ""}
SERVE = SERVER | {"--engine": "ENGINE", "--listen": "127.0.0.1", "--reader-port": "PORT", "--readers": "0|1", "--sleep-after": "1h",
                  "--silent-after": "1m", "--max-connections": "50", "--login-timeout": "2m", "--hold-timeout": "2m",
                  "--tls-cert": "cert.pem", "--tls-key": "key.pem", "--tls-name": "localhost", "--socket-dir": "s",
                  "--from": url("nowhere"), "--create": ""}


def with_files_of(*engines):
    return lambda world, name, fork: world.families[name].volumes[fork].state.servers.keys() & set(engines)


def is_served(world, name, fork):
    return any(process.server for process in world.running(family=name, fork=fork))


def fill_in(call, engine):
    values = {"USER": "postgres" if engine == "postgres" else "mysql", "DIR": BINDIR if engine == "postgres" else "/usr/sbin"}
    for flag, value in call.flags.items():
        call.flags[flag] = str(5000 + call.world.number()) if value == "PORT" else values.get(value, value)


def start(call, engine):
    state = call.reads()
    is_scratch = call.flags.keys() & {"--at", "--replica"}
    skip_if(call.family.role != "primary" or len(is_scratch) == 2 or state.servers.keys() - {engine})
    skip_if(engine not in state.servers if is_scratch else call.writers)
    call.make_once("password", "echo secret-word >password && chmod 600 password")
    call.flags |= {"--port": "PORT", "--password-file": "password"}
    call.must_fail_if("--locale" in call.flags and engine != "postgres", "--locale is for PostgreSQL")
    fill_in(call, engine)
    call.start("scratch" if is_scratch else "writer", call.path, server=(engine, call.flags["--port"]),
               state=state if is_scratch else None, is_ready=lambda process: "ready" in process.output("out"))
    if not is_scratch:
        insert_row(call, f"start{call.world.number()}")


@rule("postgres", flags=ALONE, weight=8, suits=with_files_of("postgres"))
@rule("mariadb", flags=ALONE, weight=8, suits=with_files_of("mariadb"))
def server_alone(call):
    start(call, call.step.rule)


@rule("serve", "postgres|postgres|mariadb", SERVE, weight=25, suits=with_files_of("postgres", "mariadb"))
def serve(call, engine):
    call.flags["--engine"] = next(iter(call.state.servers), engine)
    if call.flags.keys() & {"--tls-cert", "--tls-key"}:
        call.make_once("cert.pem", "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key.pem -out cert.pem")
        call.flags |= {"--tls-cert": "cert.pem", "--tls-key": "key.pem"}
        call.flags.pop("--tls-name", None)
    if "--readers" in call.flags:
        call.flags["--reader-port"] = "PORT"
    call.must_fail_if("--create" in call.flags, "--create needs --from")
    call.must_fail_if("--from" in call.flags, "the volume does not belong to that bucket")
    start(call, call.flags["--engine"])


@rule("insert a row", "NEW", is_command=False, weight=20, suits=is_served)
def insert_row(call, value):
    skip_if(call.family.role != "primary")
    for process in call.world.running("writer", family=call.step.family, fork=call.fork):
        if process.server:
            sql(call.world, process, f"CREATE TABLE IF NOT EXISTS t(x text); INSERT INTO t VALUES ('{value}')")
            state_behind(call.world, process).servers.setdefault(process.server[0], []).append(value)


@rule("cluster status", weight=3, suits=is_served)
@rule("cluster restart", flags={"--dry-run": "", "--no-rehearsal": ""}, weight=3, suits=is_served)
@rule("cluster upgrade", flags={"--bindir": "DIR", "--dry-run": "", "--no-rehearsal": ""}, weight=2, suits=is_served)
@rule("token", flags={"--user": "app", "--valid-for": "1m", "--initial-password": ""}, weight=3, suits=is_served)
def request(call):
    if "--initial-password" in call.flags:
        call.flags = {flag: value for flag, value in call.flags.items() if flag not in ("--user", "--valid-for")}
        call.must_fail_if(True, "each server gets its password from a file")
        call.run(call.path)
        return
    if call.step.rule == "token":
        user = call.flags["--user"] = f"app{call.world.number()}"
        for writer in (writer for writer in call.writers if " serve " in writer.popen.args[-1]):
            password = "PASSWORD" if writer.server[0] == "postgres" else "IDENTIFIED BY"
            sql(call.world, writer, f"CREATE USER {user} {password} 'Secret-word-1'; GRANT quorate_token TO {user}")
            # A plugin that checks passwords keeps MariaDB from taking tokens.
            call.may_fail_if(writer.server[0] == "mariadb")
    fill_in(call, "postgres")
    call.needs_no_key()
    call.may_fail_if(call.step.rule == "cluster upgrade" or not any(" serve " in writer.popen.args[-1] for writer in call.writers))
    call.run(call.path)


@rule("cluster import", flags={"--user": "USER", "--bindir": "DIR", "--dry-run": "", "--no-rehearsal": ""},
      weight=2, suits=with_files_of("postgres"))
def cluster_import(call):
    create = "echo \"CREATE TABLE t AS SELECT 'imported'::text AS x\""
    call.make_once("source", f"install -d -o postgres source && runuser -u postgres -- {BINDIR}/initdb -N source >/dev/null && "
                             f"{create} | runuser -u postgres -- {BINDIR}/postgres --single -D source postgres >/dev/null")
    fill_in(call, "postgres")
    call.commits()
    call.must_fail_if("postgres" in call.state.servers, "the volume has a database")
    call.may_fail_if(call.state.servers)
    call.run(call.path, "source")
    if "--dry-run" in call.flags:
        return
    call.state.servers["postgres"] = ["imported"]
