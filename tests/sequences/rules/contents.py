"""Tables, files and SQLite."""

import json

from call import ANY_READ, POINT, rule, skip_if
from checks import content_of, is_users_file
from model import require_equal

TABLE = "notes|notes|notes|users"
KEY = "k1|k2|k3"
FILE = "f1|f2"
READ = {"flags": ANY_READ | {"--at": POINT}, "on": "either", "weight": 0.7}


def entries(call, state, table):
    call.must_fail_if(table not in state.tables, "there is no such table")
    return state.tables.get(table, {})


@rule("put", f"{TABLE} {KEY} NEW", weight=10, after_kill="atomic")
def put(call, table, key, value):
    call.commits()
    call.destroys(key in call.state.tables.get(table, {}))
    call.run(call.path, table, key, value)
    call.state.tables.setdefault(table, {})[key] = value


@rule("delete", f"{TABLE} {KEY}", weight=2, after_kill="atomic")
def delete(call, table, key):
    call.commits()
    call.destroys()
    call.must_fail_if(key not in entries(call, call.state, table), "there is no such key")
    call.run(call.path, table, key)
    del call.state.tables[table][key]


@rule("load", f"{TABLE} 3|3|200 NEW good|good|good|bad", {"--encoding": "windows-1252", "--header": "", "--columns": "id,name"},
      weight=3, after_kill="atomic")
def load(call, table, count, value, last_line):
    new = {f"k{n}": value for n in range(1, int(count) + 1)}
    call.world.shell.must(f"seq -f '{json.dumps({'key': 'k%g', 'value': value})}' {count} >lines")
    if last_line == "bad":
        call.world.shell.must("echo '{' >>lines")
    call.commits()
    call.destroys(new.keys() & call.state.tables.get(table, {}).keys())
    call.must_fail_if(last_line == "bad", "a line is wrong")
    call.must_fail_if("--header" in call.flags or "--columns" in call.flags, "JSON Lines have no columns")
    call.run(call.path, table, "lines")
    call.state.tables.setdefault(table, {}).update(new)


@rule("drop", TABLE, after_kill="atomic")
def drop(call, table):
    call.commits()
    call.destroys()
    entries(call, call.state, table)
    call.run(call.path, table)
    del call.state.tables[table]


@rule("tables", **READ)
def tables(call):
    expected = sorted(call.reads().tables)
    require_equal([line["table"] for line in call.run_json(call.path)], expected, "`tables` lists other tables")


@rule("get", f"{TABLE} {KEY}", **READ)
def get(call, table, key):
    expected = entries(call, call.reads(), table).get(key)
    call.must_fail_if(not expected, "there is no such key")
    call.flags.pop("--json", None)
    require_equal(call.run(call.path, table, key), expected, "`get` prints another value")


@rule("dump", TABLE, **READ)
@rule("scan", TABLE, **READ | {"flags": READ["flags"] | {"--from": "k1|k2", "--to": "k2|k3", "--limit": "1|2"}})
def scan(call, table):
    expected = sorted(entries(call, call.reads(), table).items())
    expected = [entry for entry in expected if call.flags.get("--from", "") <= entry[0] < call.flags.get("--to", "z")]
    found = [(line["key"], line["value"]) for line in call.run_json(call.path, table)]
    require_equal(found, expected[: int(call.flags.get("--limit", 1000))], "other entries are printed")


@rule("import", "empty|small|small|medium|medium|medium|medium|large", {"--name": FILE}, weight=5, after_kill="atomic")
def import_file(call, source):
    content = call.world.input_file(source)
    name = call.flags.setdefault("--name", "f1")
    call.commits()
    call.destroys(name in call.state.files)
    call.run(call.path, source)
    call.state.files[name] = content


@rule("rm", f"{FILE}|f1|app.db", weight=2, after_kill="atomic")
def remove_file(call, name):
    call.commits()
    call.destroys()
    call.must_fail_if(name not in call.state.files, "there is no such file")
    call.run(call.path, name)
    del call.state.files[name]


@rule("ls", **READ)
def list_files(call):
    expected = sorted(call.reads().files)
    require_equal([line["name"] for line in call.run_json(call.path) if is_users_file(line["name"])], expected, "`ls` lists other files")


@rule("export", FILE, **READ)
def export(call, name):
    files = call.reads().files
    call.must_fail_if(name not in files, "there is no such file")
    call.run(call.path, name, "exported")
    require_equal(content_of("exported"), files[name], "`export` writes other bytes")


@rule("sqlite", "NEW", {"--import": "outside.db", "--export": "exported.db"}, weight=4)
def sqlite(call, value):
    files = call.state.files
    if "--export" in call.flags:
        skip_if("--import" in call.flags)
        call.needs_key()
        call.must_fail_if("app.db" not in files, "there is no such database")
        call.world.shell.must("rm -f exported.db")
        call.run(call.path, "app.db")
        require_equal(content_of("exported.db"), files["app.db"], "`sqlite` exports other rows")
        return
    call.commits()
    if "--import" in call.flags:
        call.make_once("outside.db", "sqlite3 outside.db \"CREATE TABLE t(x); INSERT INTO t VALUES ('outside')\"")
        call.destroys("app.db" in files)
        call.run(call.path, "app.db")
        files["app.db"] = ["outside"]
        return
    call.run(call.path, "app.db", f"\"BEGIN; CREATE TABLE IF NOT EXISTS t(x); INSERT INTO t VALUES ('{value}'); COMMIT\"")
    files.setdefault("app.db", []).append(value)


@rule("bench", flags={"--seconds": "1", "--only": "commit_1|read_hot_1", "--small-blocks": ""}, weight=0.05)
def bench(call):
    call.flags = {"--seconds": "1", "--only": "commit_1"} | call.flags
    call.must_fail_if("--small-blocks" in call.flags, "an existing volume keeps its blocks")
    # It creates a volume of its own on the same disks.
    call.may_fail_if(call.family.is_disk_away)
    call.needs_key()
    call.needs_writer()
    call.run(call.path)
