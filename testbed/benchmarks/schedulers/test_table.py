"""Tests of the tables, which need no cluster."""

import pathlib
import unittest

from table import BEGIN_MARK, DETAIL_QUANTITIES, END_MARK, HEADLINE_QUANTITIES, TABLES
from table import Sample, format_tables, replace_marked


class Tables(unittest.TestCase):
    def test_a_cell_has_the_median_and_the_range(self) -> None:
        samples = [Sample("ray", "cut", "seconds", value) for value in (63.04, 1234.5, 9.876)]
        samples += [Sample("filch", "pause", "seconds", value) for value in (0.0071, 0.0062, 0.0304)]
        self.assertEqual(format_tables(samples).splitlines(), [
            "| Time, in seconds | filch | Ray |",
            "|---|---|---|",
            "| A scikit-learn call after a pause of 3 s | 0.007 [0.006..0.030] |  |",
            "| A job during which a link is cut (ideal: 8 s) |  | 63.0 [9.88..1,234] |",
        ])

    def test_a_job_that_has_not_finished_is_infinite(self) -> None:
        samples = [Sample("ray", "cut", "seconds", value) for value in (60, 61, float("inf"))]
        self.assertIn("| 61.0 [60.0..∞] |", format_tables(samples))

    def test_traffic_is_shown_only_for_rows_with_data(self) -> None:
        samples = [Sample("dask", "tree", "traffic", 0), Sample("hq", "jobs", "traffic", 5)]
        self.assertEqual(format_tables(samples).splitlines(), [
            "| Traffic on the program's link, in MB | Dask |",
            "|---|---|",
            "| A tree sum of 16 arrays of 10 MB | 0.0 [0.0..0.0] |",
        ])

    def test_each_table_is_on_one_page(self) -> None:
        self.assertCountEqual(HEADLINE_QUANTITIES + DETAIL_QUANTITIES, TABLES)
        samples = [Sample("filch", "tree", "seconds", 1), Sample("filch", "tree", "cpu", 2)]
        self.assertNotIn("CPU time", format_tables(samples, HEADLINE_QUANTITIES))
        self.assertIn("CPU time", format_tables(samples, DETAIL_QUANTITIES))

    def test_only_the_marked_text_is_replaced(self) -> None:
        page = f"before\n{BEGIN_MARK}\nold\n{END_MARK}\nafter\n"
        self.assertEqual(replace_marked(page, "new"), f"before\n{BEGIN_MARK}\n\nnew\n\n{END_MARK}\nafter\n")

    def test_a_page_without_marks_is_refused(self) -> None:
        for page in "", BEGIN_MARK, END_MARK, END_MARK + BEGIN_MARK:
            with self.assertRaises(ValueError):
                replace_marked(page, "new")

    def test_the_real_pages_have_their_marks(self) -> None:
        root = pathlib.Path(__file__).resolve().parents[3]
        for page in "docs/reference/benchmarks.md", "testbed/benchmarks/README.md":
            replace_marked((root / page).read_text(), "")


if __name__ == "__main__":
    unittest.main()
