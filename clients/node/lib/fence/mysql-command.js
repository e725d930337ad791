// @ts-check
// Implements the object that `query` and `execute` of a MySQL driver return. It ends only after the guard's commit.

import { EventEmitter } from "node:events";
import { Readable } from "node:stream";
import { nextTick } from "../clock.js";
import { refusal } from "./errors.js";
import { bindEvents, called } from "./facade.js";

/** @import { Callback, MysqlConnection, MysqlOptions } from "./drivers.d.ts" */

export class Command extends EventEmitter {
  #callback;
  /** The driver's connection, while it runs this command. @type {MysqlConnection | undefined} */
  #connection;

  /** @param {MysqlOptions} options @param {Callback | undefined} callback */
  constructor(options, callback) {
    super();
    this.options = options;
    this.sql = options.sql;
    this.values = options.values;
    this.#callback = callback;
  }

  /** @param {any[]} given The arguments of `query`. @param {(command: Command) => Promise<unknown[] | undefined>} run */
  static start([sql, values, callback], run) {
    if (typeof sql?.emit === "function") throw refusal("a query object of createQuery", "Pass its text and values instead.");
    const options = typeof sql === "object" ? { ...sql, sql: sql.sql, values: sql.values } : { sql };
    if (values !== undefined && typeof values !== "function") options.values = values;
    if (typeof options.sql !== "string") throw new TypeError("the SQL must be a string");
    const command = new Command(options, typeof values === "function" ? values : callback);
    /** @type {Callback} */
    const finish = (...outcome) => nextTick(() => command.#finish(...outcome));
    run(command).then((results = [{ affectedRows: 0 }]) => finish(null, ...results), finish);
    return command.#callback ? command : bindEvents(command);
  }

  /**
   * Starts the driver's command, and resolves with its results. Without a callback, its rows become events instead.
   * @param {MysqlConnection} connection @param {(callback?: Callback) => EventEmitter} send @returns {Promise<unknown[]>}
   */
  follow(connection, send) {
    if (this.#callback) return called(send);
    this.#connection = connection;
    const ended = new Promise((resolve, reject) => {
      const command = send(undefined);
      // After a fatal error, mysql2 tells only the connection.
      connection.once("error", reject);
      for (const event of ["fields", "result"]) command.on(event, (...values) => this.emit(event, ...values));
      command.on("error", reject);
      command.on("end", () => {
        connection.off("error", reject);
        resolve([]);
      });
    });
    return ended.finally(() => {
      // The commit needs the connection, even if the reader of the stream is slow.
      connection.resume();
      this.#connection = undefined;
    });
  }

  /** @param {import("node:stream").ReadableOptions} [options] */
  stream(options) {
    const resume = () => this.#connection?.resume();
    const stream = new Readable({ ...options, objectMode: true, read: resume });
    stream.once("close", resume);
    this.on("result", (row, index) => {
      if (stream.destroyed) return;
      if (!stream.push(row)) this.#connection?.pause();
      stream.emit("result", row, index);
    });
    this.on("fields", (...values) => stream.emit("fields", ...values));
    this.on("error", (error) => stream.destroy(error));
    this.on("end", () => stream.push(null));
    return bindEvents(stream);
  }

  /** @param {Error | null} error @param {unknown[]} results */
  #finish(error, ...results) {
    if (this.#callback) this.#callback(error, ...results);
    else if (error) this.emit("error", error);
    this.emit("end");
  }
}
