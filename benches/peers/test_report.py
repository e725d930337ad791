"""Tests report.py, which explains the words *round*, *peer*, *void* and `floor`.

Run the tests with `python3 -m unittest` in this folder, or with `just peers`.
An expected text like `10 (10–12; 3, 1 void)` means: median (lowest–highest; valid rounds, void rounds).
"""
import pathlib
import tempfile
import unittest

import report


def line(backend, rate, round_=1, **more):
    """Returns a line of the results for the workload W1 (acquire and release) with 64 tasks and 1,000 operations."""
    return {"workload": "w1", "tasks": 64, "backend": backend, "round": round_, "m": {"rate": rate, "units": 1000}, **more}


class Report(unittest.TestCase):
    def test_ratios_are_taken_within_a_round(self):
        # Each pair has the rates of Palisade and the peer in one round. The machine is half as fast in the second round, which
        # doesn't change the ratio. A fourth round has no result of the peer, so it is void.
        pairs = [(100, 10), (50, 5), (60, 5)]
        lines = [line(name, rate, at) for at, pair in enumerate(pairs) for name, rate in zip(["palisade", "peer"], pair)]
        results = report.Results([*lines, line("palisade", 1000, 3)])
        self.assertEqual(results.ratio("cycles", 64, "palisade", "peer").range(), "10 (10–12; 3, 1 void)")
        self.assertFalse(results.ratio("cycles", 64, "palisade", "other"))

    def test_failed_measurements_are_void_and_listed(self):
        # Rounds 2, 3 and 5 are void. 11 errors in 1,000 operations exceed the limit of 1 %, but the 10 of round 4 don't.
        results = report.Results([
            line("palisade", 10), line("palisade", 99, 2, errors=11), line("palisade", 99, 3, overlaps=1),
            line("palisade", 10, 4, errors=10),
            {"workload": "w1", "tasks": 64, "backend": "palisade", "round": 5, "failed": "no leader"}])
        self.assertEqual(results.of("cycles", 64, "palisade").range(), "10 (10–10; 2, 3 void)")
        self.assertIn("- palisade w1 at 64, round 5: no leader\n", report.tables(results))
        self.assertEqual(len(results.errors), 1)

    def test_targets_are_reached_or_not(self):
        def row(own):
            text = report.targets(report.Results([line("palisade", own), line("etcd-lock", 10)]))
            return next(row for row in text.splitlines() if row.startswith("| palisade: W1 cycles, 64 tasks | at least 6 × etcd"))
        self.assertTrue(row(100).endswith("| 10 (10–10; 1) | reached |"), row(100))
        self.assertTrue(row(59).endswith("| **not reached** |"))

    def test_published_tables_have_no_targets(self):
        results = report.Results([line("palisade", 100), line("etcd-lock", 10)])
        self.assertIn("**Targets**", report.tables(results))
        self.assertTrue(report.tables(results, published=True).startswith("Each cell divides the result of **palisade** by"))

    def test_summary_and_picture_show_where_a_peer_is_better(self):
        rates = {"palisade": 100, "etcd-lock": 10, "redis-always": 101, "floor": 200}
        results = report.Results([line(*pair) for pair in rates.items()])
        text = report.summary(results, "peers.svg")
        self.assertIn("| 100 /s | 10 (10–10) | – | **0.99 (0.99–0.99)** |\n", text)
        # The scale goes from about 0.1 to about 10, so etcd's bar starts in the middle (at 1) and ends at 10.
        self.assertIn('<rect class="etcd-lock" x="550.0" y="84" width="241.8" height="10"/>', report.plot(results))

    def test_the_baseline_is_only_in_the_detailed_tables(self):
        results = report.Results([line("palisade", 100), line("etcd-lock", 10), line("floor", 200)])
        text = report.tables(results, published=True)
        self.assertIn("| ÷ etcd-lock | ÷ floor (baseline) |", text)
        self.assertIn("| higher | 10 (10–10; 1) | 0.50 (0.50–0.50; 1) |", text)
        self.assertNotIn("0.50", report.summary(results, None))
        self.assertNotIn("floor", report.plot(results))

    def test_each_client_is_compared_with_its_own_peer(self):
        results = report.Results([line("go", 90), line("go-etcd", 30), line("etcd-lock", 10)])
        self.assertIn("| Go | 64 | 90 | etcd's Go client | 3.0 (3.0–3.0) |", report.clients(results))

    def test_one_client_per_task_is_beside_the_shared_client(self):
        shared = [line("go", 90), line("go-etcd", 30)]
        separate = [line("go", 40, workload="w1-fleet"), line("go-etcd", 20, workload="w1-fleet")]
        text = report.overview(report.Results(shared + separate))["grants"]
        self.assertIn("| Go | 64 | 90 (90–90) | 3.0 (3.0–3.0) | 40 (40–40) | 2.0 (2.0–2.0) |", text)

    def test_figures_have_two_digits_however_much_the_rounds_differ(self):
        for rates, expected in [
            ([7_010, 7_315, 7_880], "7,300 (7,000–7,900)"),
            ([5_120, 7_315, 8_870], "7,300 (5,100–8,900)"),
            ([1.13, 1.37, 3.4], "1.4 (1.1–3.4)"),
            ([0.0612, 0.0663, 0.0701], "0.066 (0.061–0.070)"),
            ([9.91, 9.97, 10.2], "10 (9.9–10)"),
        ]:
            results = report.Results([line("palisade", rate, at) for at, rate in enumerate(rates)])
            self.assertEqual(results.of("cycles", 64, "palisade").range(count=False), expected)

    def test_a_command_is_shown_as_a_time(self):
        results = report.Results([line("command", 50, tasks=1), line("command-etcd", 25, tasks=1)])
        text = report.details(results, None)["clients"]
        self.assertIn("takes 20 ms, and `etcdctl lock` takes 2.0 (2.0–2.0) times as long", text)

    def test_failovers_of_two_sizes_are_compared(self):
        times = {100: 0.2, 1000: 0.5}
        results = report.Results([line("palisade", 0, workload="w6", tasks=size, first_grant_s=times[size]) for size in times])
        self.assertIn("takes 0.50 s, or 2.5 (2.5–2.5) times", report.overview(results)["failover"])

    def test_failover_times_are_compared_with_etcd(self):
        times = [("palisade", "w4-kill", 0.1), ("palisade", "w4-stop", 0.5), ("etcd-lock", "w4-kill", 2), ("etcd-lock", "w4-stop", 1.5)]
        results = report.Results([line(name, 0, workload=workload, tasks=24, first_grant_s=time) for name, workload, time in times])
        text = report.overview(results)["failover"]
        self.assertIn("0.10 s after the leader is killed, and 0.50 s after it freezes. etcd takes 20 (20–20) and 3.0 (3.0–3.0) times", text)

    def test_the_published_pages_have_each_block(self):
        results = report.Results([])
        for page, blocks in [("docs/performance.md", report.overview(results)), ("benches/RESULTS.md", report.details(results, None))]:
            text = (pathlib.Path(__file__).resolve().parents[2] / page).read_text(encoding="utf8")
            for name in blocks:
                self.assertEqual(text.count(f"<!-- compare {name}: begin -->"), 1, name)

    def test_blocks_of_a_page_are_replaced(self):
        text = "a\n<!-- compare summary: begin -->\nold\n<!-- compare summary: end -->\nb\n"
        with tempfile.TemporaryDirectory() as folder:
            page = pathlib.Path(folder, "page.md")
            page.write_text(text, encoding="utf8")
            report.fill(page, {"summary": "new\n"})
            self.assertEqual(page.read_text(encoding="utf8"), text.replace("old", "\nnew\n"))
            with self.assertRaises(SystemExit):
                report.fill(page, {"tables": "new"})


if __name__ == "__main__":
    unittest.main()
