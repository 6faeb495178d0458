"use strict";

const path = require("node:path");
const process = require("node:process");

const extensionPath = path.join(__dirname, "libquorate_sqlite.so");

/** @type {typeof import("./index").load} */
function load(Driver) {
  if (typeof Driver?.prototype?.loadExtension !== "function") {
    throw new TypeError("load needs the class of a driver: call load(Database) or load(DatabaseSync), and connect afterwards");
  }
  // better-sqlite3 reads it once, when it opens its first database.
  process.env.SQLITE_USE_URI ??= "1";
  const loader = new Driver(":memory:", { allowExtension: true });
  try {
    loader.loadExtension(extensionPath);
  } finally {
    loader.close();
  }
  try {
    // The extension refuses this as the name of an ordinary file.
    new Driver("file::memory:?vfs=quorate").close();
  } catch (cause) {
    const remedy = "call load in the main thread before any database is opened, or start the program with SQLITE_USE_URI=1";
    throw new Error(`the driver does not read URIs, so it cannot open a volume: ${remedy}`, { cause });
  }
}

/** @type {typeof import("./index").uri} */
function uri(volume, name, parameters = {}) {
  const directories = [volume].flat();
  if (directories.length === 0 || directories.some((directory) => typeof directory !== "string" || directory === "")) {
    throw new TypeError(`${JSON.stringify(volume)} names no volume: pass one directory or three`);
  }
  if (directories.length > 1 && directories.some((directory) => directory.includes(","))) {
    throw new TypeError(`a URI cannot name the directories ${JSON.stringify(volume)}: use a symbolic link without a comma`);
  }
  if (typeof name !== "string" || name === "" || name === ":memory:") {
    throw new TypeError(`SQLite does not keep a database with the name ${JSON.stringify(name)}: choose another`);
  }
  if ("vfs" in parameters || "volume" in parameters) {
    throw new TypeError("the URI names the VFS and the volume already: leave `vfs` and `volume` out of the parameters");
  }
  const query = Object.entries({ vfs: "quorate", volume: directories.join(","), ...parameters });
  const pairs = query.map(([key, value]) => `${encode(key)}=${encode(String(value)).replace(/%2F|%2C/g, decodeURIComponent)}`);
  return `file:${encode(name)}?${pairs.join("&")}`;
}

/** @param {string} text */
function encode(text) {
  if (text.includes("\0")) {
    throw new TypeError(`SQLite would cut ${JSON.stringify(text)} short: remove the zero byte`);
  }
  return encodeURIComponent(text);
}

module.exports = { extensionPath, load, uri };
