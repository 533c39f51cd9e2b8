"""Runs CPython's tests of executors and joblib's tests of backends against filch, from Debian's packages."""

from __future__ import annotations

import importlib
import multiprocessing
import sys
import tempfile
import unittest
from typing import Any

import filch
from cluster import Cluster

INTERNALS = "it uses private attributes of ProcessPoolExecutor"
ONE_CALL = "it demands a broken pool, where filch fails only one call"
INAPPLICABLE = {
    **dict.fromkeys([
        "test_processes_terminate", "test_idle_process_reuse_one", "test_idle_process_reuse_multiple",
        "test_killed_child", "test_saturation", "test_shutdown_deadlock_pickle", "test_traceback",
        "FailingInitializerMixin.test_initializer", "test_max_tasks_per_child",
        "test_max_tasks_per_child_defaults_to_spawn_context",
    ], INTERNALS),
    **dict.fromkeys([
        "test_error_at_task_unpickle", "test_error_during_result_unpickle_in_result_handler",
        "test_exit_at_task_unpickle", "test_exit_during_result_unpickle_in_result_handler",
    ], ONE_CALL),
    **dict.fromkeys([
        "test_auto_memmap_on_arrays_from_generator", "test_memmapping_leaks",
    ], "it demands a shared numpy.memmap, where filch gives each call its own copy"),
    "test_cancel_futures": "it expects calls to be running before any worker has started",
    "test_nested_parallel_warnings": "it expects the warnings of joblib's own backends",
    "test_nested_loop[back_compat_backend-loky]": "loky's workers have not imported filch.joblib",
    "test_error_capture": "it uses private attributes of joblib's own backends",
}


class FilchExecutor(filch.Executor):
    def __init__(self, max_workers: int | None = None, mp_context: object = None, **options: Any) -> None:
        super().__init__(max_workers, on="n2", **options)


def run_cpython_tests() -> bool:
    tests: Any = importlib.import_module("test.test_concurrent_futures")
    run_python = tests.assert_python_ok
    ours = f"import sys; sys.path = {sys.path}; from filch import Executor as FilchExecutor"
    theirs = "from concurrent.futures import FilchExecutor"
    tests.assert_python_ok = lambda flag, code: run_python(flag, code.replace(theirs, ours))
    context = multiprocessing.get_context("fork")
    mixin = type("Mixin", (tests.ExecutorMixin,), {"executor_type": FilchExecutor, "get_context": lambda _: context})
    suite = unittest.TestSuite()
    for name in (
        "WaitTests", "AsCompletedTests", "ProcessPoolShutdownTest", "InitializerMixin", "FailingInitializerMixin",
        "ProcessPoolExecutorTest", "ExecutorDeadlockTest",
    ):
        case = type(name, (getattr(tests, name), mixin, tests.BaseTestCase), {})
        for test, reason in INAPPLICABLE.items():
            test = test.removeprefix(name + ".")
            if hasattr(case, test):
                setattr(case, test, unittest.skip(reason)(getattr(case, test)))
        suite.addTests(unittest.defaultTestLoader.loadTestsFromTestCase(case))
    return unittest.TextTestRunner(verbosity=2).run(suite).wasSuccessful()


class InPlaceOfLoky:
    """A plugin for pytest that selects the cases for the backend "loky", and gives them "filch"."""

    def pytest_collection_modifyitems(self, items: list[Any]) -> None:
        selected = []
        for item in items:
            parameters = getattr(getattr(item, "callspec", None), "params", {})
            names = [name for name, value in parameters.items() if name.endswith("backend") and value == "loky"]
            parameters.update(dict.fromkeys(names, "filch"))
            if reason := INAPPLICABLE.get(item.originalname) or INAPPLICABLE.get(item.name):
                item.add_marker(importlib.import_module("pytest").mark.skip(reason=reason))
            if names:
                selected.append(item)
        items[:] = selected
        importlib.import_module("filch.joblib")
        for name, text in vars(items[0].module).items():  # some tests run scripts, which must register the backend too
            if name.endswith(("_TEMPLATE", "_TEMPLATE_NO_MAIN", "_TEMPLATE_MAIN", "_SCRIPT_CONTENT")):
                setattr(items[0].module, name, "import filch.joblib\n" + text)


def run_joblib_tests() -> bool:
    arguments = ["-v", "-rsf", "--tb=short", "-p", "no:cacheprovider", "--pyargs", "joblib.test.test_parallel"]
    arguments.append("--basetemp=" + tempfile.mkdtemp())
    return not importlib.import_module("pytest").main(arguments, plugins=[InPlaceOfLoky()])


def main() -> int:
    cluster = Cluster()
    sys.path[0] = cluster.project
    try:
        cluster.start("n2", workers=5)
        suites = {"cpython": run_cpython_tests, "joblib": run_joblib_tests}
        return not all([suites[name]() for name in sys.argv[1:] or suites])
    finally:
        cluster.close()


if __name__ == "__main__":
    sys.exit(main())
