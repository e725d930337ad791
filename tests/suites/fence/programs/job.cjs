const { Pool } = require("pg");

async function main() {
  const pool = new Pool();
  const { rows } = await pool.query("SELECT nextval('runs') AS run");
  console.log("ready");
  await pool.query("SELECT wait_for_second_run()");
  await pool.query("UPDATE orders SET run = $1", [rows[0].run]);
  await pool.end();
}

main();
