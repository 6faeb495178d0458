// Uses the package and better-sqlite3 in the order that the argument names. The directory has the volume `db`.
import assert from "node:assert/strict";
import process from "node:process";
import Database from "better-sqlite3";
import { load, uri } from "quorate-sqlite";

const refused = { code: "SQLITE_CANTOPEN" };

/** @type {Record<string, () => void>} */
const orders = {
  works() {
    load(Database);
    load(Database);
    const name = "/a b?#%41&é.db";
    const db = new Database(uri(["db"], name));
    db.exec("CREATE TABLE t AS SELECT 7 AS n");
    const reader = new Database(uri("db", name, { mode: "ro" }), { readonly: true });
    assert.deepEqual(reader.prepare("SELECT n FROM t").all(), [{ n: 7 }]);
    reader.close();
    db.close();
  },
  refused() {
    const earlier = new Database(":memory:");
    assert.throws(() => load(Database), /SQLITE_USE_URI=1/);
    assert.throws(() => new Database(uri("db", "app.db")), refused);
    assert.throws(() => new Database(uri("./../data", "app.db")), refused);
    assert.throws(() => earlier.prepare("ATTACH ? AS stored").run(uri("db", "app.db")), refused);
  },
  arguments() {
    // @ts-expect-error: a connection is no driver.
    assert.throws(() => load(new Database(":memory:")), /class of a driver/);
    assert.equal(uri(["/a", "/b&", "/c"], "x"), "file:x?vfs=quorate&volume=/a,/b%26,/c");
    for (const name of ["", ":memory:", "a\0b"]) {
      assert.throws(() => uri("db", name), TypeError);
    }
    for (const volume of ["", [], ["a,b", "c", "d"]]) {
      assert.throws(() => uri(volume, "x"), TypeError);
    }
    assert.throws(() => uri("db", "x", { vfs: "unix" }), TypeError);
  },
};

orders[process.argv[2]]();
