/** The class `Database` of better-sqlite3, or `DatabaseSync` of `node:sqlite`. */
export type Driver = new (path: string, options?: object) => { loadExtension(path: string): unknown; close(): unknown };

/** The loadable extension, for a driver that `load` does not know. */
export const extensionPath: string;

/**
 * Gives all connections of a driver the VFS `quorate`. Call it before the driver opens its first database.
 *
 * It sets `SQLITE_USE_URI=1` unless that variable is set, because better-sqlite3 reads URIs only then.
 *
 * @throws If the driver does not read URIs.
 */
export function load(driver: Driver): void;

/**
 * The URI of a database in a volume.
 *
 * @param volume One directory, an array of three, or their names with commas between them.
 * @param name The database's path in the volume.
 * @param parameters Further parameters, such as `{ mode: "ro" }`.
 */
export function uri(
  volume: string | readonly string[],
  name: string,
  parameters?: Readonly<Record<string, string | number | boolean>>,
): string;
