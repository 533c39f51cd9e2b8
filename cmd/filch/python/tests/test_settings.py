"""The settings of libraries, with small stand-ins for them. test_libraries.py tries the real ones."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys
import tempfile
import textwrap
import unittest

from filch._state._statements import find_statements

INSTALLED = {
    "jax": """
        class Config:
            jax_enable_x64, jax_platforms = False, None
            def update(self, name, value): setattr(self, name, value)
        config = Config()
    """,
    "sklearn": """
        import threading
        local = threading.local()
        def get_config(): return {"transform_output": "default", **vars(local)}
        def set_config(**values): vars(local).update(values)
    """,
    "torch": """
        class Tensor:
            def __init__(self, shared): self.shared = shared
            def is_shared(self): return self.shared
    """,
    "tiny": """
        import sys
        sys.modules[__name__].__class__ = type("Module", (type(sys),), {})  # as in mpmath
        digits, token, options = 7, None, type("Options", (), {"base": 10})()
        def set_digits(count): globals().update(digits=count)
    """,
}

PRELUDE = """\
import multiprocessing, os, sys, warnings, filch
def x64(): import jax; return jax.config.jax_enable_x64
def set_x64(value): import jax; jax.config.update("jax_enable_x64", value)
def ask(pool, function, *args): print(outcome(pool.submit(function, *args)))
def outcome(future):
    if isinstance(future.exception(), filch.MissingStateError):
        print(future.exception(), file=sys.stderr)
        return "refused"
    return future.result()
"""


class Programs(unittest.TestCase):
    def run_script(self, source: str, **modules: str) -> tuple[list[str], list[str]]:
        """Return the words that a script prints, and its warnings and refusals."""
        with tempfile.TemporaryDirectory() as directory:
            files = {f"site-packages/{name}": text for name, text in INSTALLED.items()}
            pathlib.Path(directory, "site-packages").mkdir()
            for name, text in {**files, **modules, "job": PRELUDE + textwrap.dedent(source).lstrip()}.items():
                pathlib.Path(directory, name + ".py").write_text(textwrap.dedent(text))
            path = os.pathsep.join([os.path.join(directory, "site-packages"), os.environ.get("PYTHONPATH", "")])
            environment = {**os.environ, "PYTHONPATH": path, "FILCH_SOCKET": "", "FILCH_DATA_DIR": directory + "/none"}
            command = [sys.executable, "job.py"]
            done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.split(), done.stderr.splitlines()

    def test_a_module_that_was_loaded_by_its_path_reaches_workers(self) -> None:
        output = self.run_script("""
            import importlib.util, types
            spec = importlib.util.spec_from_file_location("plugins.first", os.path.abspath("plugin.py"))
            sys.modules["plugins"] = types.ModuleType("plugins")
            plugin = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(plugin)
            plugin.factor = 3
            with filch.Executor(1) as pool:
                ask(pool, plugin.scale, 2)
        """, plugin="factor = 1\ndef scale(x): return factor * x")
        self.assertEqual(output, (["6"], []))

    def test_a_library_outside_site_packages_is_no_part_of_the_program(self) -> None:
        output = self.run_script("""
            os.makedirs("target/library-1.dist-info")
            for name in ("library.py", "own.py"):
                with open("target/" + name, "w") as file:
                    file.write("x = 1")
            with open("target/library-1.dist-info/RECORD", "w") as file:
                file.write("library.py,,")
            sys.path.append(os.path.abspath("target"))
            import library, own
            from filch._state._references import is_in_project
            print(is_in_project(library), is_in_project(own))
        """)
        self.assertEqual(output, (["False", "True"], []))

    def test_each_call_gets_the_current_settings_but_no_device(self) -> None:
        output = self.run_script("""
            import jax
            jax.config.update("jax_enable_x64", True)
            jax.config.update("jax_platforms", "cuda")
            with filch.Executor(1) as first, filch.Executor(1) as second:
                ask(first, eval, "'jax' in __import__('sys').modules")
                ask(first, x64)
                ask(first, lambda: jax.config.jax_platforms)
                set_x64(False)
                ask(second, x64)
                ask(first, x64)
        """)
        self.assertEqual(output, ("False True None False False".split(), []))

    def test_a_later_import_by_the_program_does_not_undo_the_setting_of_a_call(self) -> None:
        output = self.run_script("""
            with filch.Executor(1, keep_workers=True) as pool:
                ask(pool, set_x64, True)
                print("jax" in sys.modules)
                import jax
                ask(pool, x64)
        """)
        self.assertEqual(output, ("None False True".split(), []))

    def test_the_initializer_wins(self) -> None:
        words, warnings = self.run_script("""
            for value in True, False:
                set_x64(True)
                with filch.Executor(1, initializer=set_x64, initargs=[value]) as pool:
                    ask(pool, x64)
                    set_x64(False)
                    ask(pool, x64)
        """)
        self.assertEqual(words, "True True False False".split())
        self.assertRegex("\n".join(warnings), r"^.*changed the settings of jax.*create a new executor.*$")

    def test_joblib_gets_the_settings_of_the_calling_thread_despite_an_import(self) -> None:
        output = self.run_script("""
            import filch.joblib, joblib, sklearn, model
            for name in "pandas", "default":
                sklearn.set_config(transform_output=name)
                with joblib.parallel_backend("filch", n_jobs=2):
                    print(*set(joblib.Parallel(batch_size=1)(joblib.delayed(model.output)() for _ in range(20))))
        """, model="""
            import sklearn
            sklearn.set_config(transform_output="polars")
            def output(): return sklearn.get_config()["transform_output"]
        """)
        self.assertEqual(output, (["pandas", "default"], []))

    def test_a_lost_setting_fails_the_calls_that_use_its_library(self) -> None:
        words, errors = self.run_script("""
            import tiny
            warnings.filterwarnings("ignore")
            tiny.set_digits(15)
            with filch.Executor(1) as pool:
                ask(pool, abs, 1)
                ask(pool, eval, "__import__('tiny').digits")
                ask(pool, lambda: print("started", tiny.digits))
                warnings.filterwarnings("ignore", "your program seems to set")
                ask(pool, lambda: tiny.digits)
            tiny.set_digits(3)
        """)
        self.assertEqual(words, "1 refused refused 7".split())
        self.assertRegex(errors[0], r"job.py, line 12 \(tiny.set_digits\): .*initializer.*mp_context.*filterwarnings")

    def test_the_filter_that_an_error_names_ends_it(self) -> None:
        words, _ = self.run_script("""
            import config, threading
            config.hook = (threading.Lock(), open(os.devnull, "w"))
            with filch.Executor(1) as pool:
                remedy = str(pool.submit(lambda: config.hook).exception()).split("run ")[-1]
                exec(remedy.removesuffix(" first."))
                ask(pool, lambda: config.hook)
        """, config="hook = None")
        self.assertEqual(words, ["None"])

    def test_a_variable_that_cannot_be_sent_is_left_to_the_initializer_or_to_its_module(self) -> None:
        words, _ = self.run_script("""
            import config
            def set_up(): config.log = open(os.devnull, "w")
            set_up(), config.connect()
            for initializer in None, set_up:
                with filch.Executor(1, initializer=initializer) as pool:
                    ask(pool, lambda: config.log is not None and config.connect() is not None)
        """, config="""
            import sqlite3
            log = database = None
            def connect():
                global database
                if database is None:
                    database = sqlite3.connect(":memory:")
                return database
        """)
        self.assertEqual(words, ["refused", "True"])

    def test_calls_get_the_attributes_that_the_program_assigns_unless_they_are_secrets(self) -> None:
        words, errors = self.run_script("""
            import tiny, binary
            def read(): return tiny.digits, tiny.options.base
            def unused(): tiny.digits = 1
            with filch.Executor(1) as pool:
                for tiny.digits in 8, 9:
                    tiny.digits += 10
                    ask(pool, read)
                tiny.token = "password"
                ask(pool, read)
        """, binary="import tiny\ntiny.options.base = 2")
        self.assertEqual(words, "(18, 2) (19, 2) refused".split())
        self.assertNotIn("password", errors[0])

    def test_workers_import_the_modules_that_make_settings_and_no_others(self) -> None:
        modules = {
            "precise": "import tiny\ntiny.set_digits(15)",
            "plots": "import tiny\nprint('imported')\ndef draw(): tiny.set_digits(2)",
            "patches": "import string\nstring.capwords = lambda text: 0",
        }
        output = self.run_script("""
            import tiny, precise, plots, patches, string
            with filch.Executor(1) as pool:
                ask(pool, lambda: (tiny.digits, string.capwords("a")))
        """, **modules)
        self.assertEqual(output, ("imported (15, 0)".split(), []))

    def test_a_setting_in_a_function_of_a_module_is_noticed(self) -> None:
        words, errors = self.run_script("""
            import tiny, app
            with filch.Executor(1) as pool:
                ask(pool, lambda: tiny.digits)
                app.configure()
                ask(pool, lambda: tiny.digits)
        """, app="import tiny\ndef configure(): tiny.set_digits(15)")
        self.assertEqual(words, ["7", "refused"])
        self.assertIn("app, line 2 (tiny.set_digits)", errors[0])

    def test_the_program_learns_which_global_makes_submit_slow(self) -> None:
        words, warnings = self.run_script("""
            import filch._state._namespace as namespace
            namespace.SLOW_COMPARISON_SECONDS = namespace.MAX_WASTED_SECONDS = 1e-9
            FROZEN, TABLE = tuple((k, frozenset([k])) for k in range(1000)), ({k: k for k in range(1000)},)
            def look(): return TABLE[0][1] + FROZEN[1][0]
            with filch.Executor(1) as pool:
                print(*{pool.submit(look).result() for _ in range(20)})
                TABLE[0][1] = 5
                ask(pool, look)
        """)
        self.assertEqual(words, ["2", "6"])
        self.assertRegex("\n".join(warnings), "^.*submit is slow.*'TABLE'.*map.*$")

    def test_both_remedies_work_and_end_the_error(self) -> None:
        for remedy in "initializer=set_up", "mp_context=multiprocessing.get_context('spawn')":
            output = self.run_script(f"""
                import tiny
                tiny.set_digits(15)
                {"def set_up(): tiny.set_digits(15)" if "set_up" in remedy else ""}
                def digits(): return tiny.digits
                if __name__ == "__main__":
                    with filch.Executor(1, {remedy}) as pool:
                        ask(pool, digits)
            """)
            self.assertEqual(output, (["15"], []))

    def test_a_later_cell_of_a_notebook_is_named(self) -> None:
        _, warnings = self.run_script("""
            del __file__
            _ih = [""]
            with filch.Executor(1) as pool:
                for cell in "import tiny", "tiny.set_digits(9)", "pass":
                    _ih.append(cell)
                    exec(cell)
                    ask(pool, lambda: tiny.digits)
        """)
        self.assertRegex("\n".join(warnings), r"^.*cell 2, line 1 \(tiny.set_digits\).*initializer\. ")

    def test_only_a_shared_tensor_is_refused(self) -> None:
        _, warnings = self.run_script("""
            import torch
            with filch.Executor(1) as pool:
                ask(pool, bool, torch.Tensor(False))
                print("ordinary", file=sys.stderr)
                ask(pool, bool, torch.Tensor(True))
        """)
        self.assertRegex("\n".join(warnings), "^ordinary\n.*copy of a tensor in shared memory.*$")

    def test_threads_are_limited_unless_the_user_has_chosen(self) -> None:
        output = self.run_script("""
            for name in "POLARS_MAX_THREADS", "PJRT_NPROC":
                os.environ.pop(name, None)
            os.environ.update(RAYON_NUM_THREADS="5", NPROC="5")
            with filch.Executor(1) as pool:
                print(*pool.map(os.getenv, ["POLARS_MAX_THREADS", "RAYON_NUM_THREADS", "PJRT_NPROC"]))
        """)
        self.assertEqual(output, (["1", "5", "None"], []))


class Statements(unittest.TestCase):
    def targets(self, source: str) -> list[str]:
        imports = "import lib, jax, torch, os, matplotlib.pyplot as plt\nfrom lib import mp\n"
        return [statement.target for statement in find_statements([imports + source])]

    def test_settings_are_found(self) -> None:
        for source in (
            "lib.update('x64', True)", "mp.dps = 50", "lib.OPTIONS['x'] += 1", "lib.get_context().precision = 9",
            "setattr(lib, 'x', 1)", "options = lib.options\noptions.x = 1", "lib.x64(True)", "with lib.workdps(9): f()",
            "if __name__ == '__main__':\n  lib.enable_x()", "def main():\n  lib.use('x')\nmain()",
            "from loguru import logger\nlogger.add(sys.stderr)\nsink = logger.add('steps.log')",
            "lib.Faker.seed(1)\nif __name__ == '__main__': lib.seed(2)",
            "torch.set_default_device('cuda')", "jax.config.update('jax_new_option', 1)",
            "lib.set('a', 1)\ndef start(): lib.set('b', 1)", "lib.add_constructor('!x', f)",
            "from matplotlib import font_manager\nfont_manager.fontManager.addfont('a.ttf')",
        ):
            with self.subTest(source):
                self.assertEqual(len(self.targets(source)), 1)

    def test_the_initializer_of_another_executor_does_not_count(self) -> None:
        for other in "def start(): lib.set_x(1)\nPool(initializer=start)", "Pool(initializer=lib.set_x)":
            self.assertEqual(len(find_statements(["import lib\nlib.set_x(1)\n" + other], None)), 1)

    def test_other_statements_are_not(self) -> None:
        for source in (
            "lib.save('x')", "x = lib.Table()\nx.a = 1", "lib.Table().set_title('x')", "lib.set_seed(1)",
            "os.environ['X'] = '1'", "plt.rcParams['x'] = 1", "torch.set_num_threads(1)", "mp = {}\nmp['x'] = 1",
            "jax.config.update('jax_enable_x64', True)", "torch.backends.cudnn.benchmark = True",
            "lib.set_x(1)\nPool(initializer=lib.set_x)", "def start(): lib.set_x(1)\nstart()\nPool(initializer=start)",
        ):
            with self.subTest(source):
                self.assertEqual(self.targets(source), [])


if __name__ == "__main__":
    unittest.main()
