"""Loads the library from the filch program, so that the two always match. pip installs this as filch/__init__.py."""

import importlib.util
import os
import shutil
import subprocess
import sys


def _load() -> None:
    usual = os.path.expanduser("~/.local/bin"), os.path.expanduser("~/go/bin")
    search_path = os.pathsep.join([*os.get_exec_path(), *usual])
    program = shutil.which(os.environ.get("FILCH_PROGRAM", "filch"), path=search_path)
    if program is None:
        raise ImportError("the filch program was not found: put it into your PATH, or set FILCH_PROGRAM to its path")
    found = subprocess.run([program, "python", "--path"], stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if found.returncode != 0:
        raise ImportError(f"{program} cannot provide its Python library, and may need an upgrade: {found.stderr}")
    os.environ["FILCH_PROGRAM"] = os.path.abspath(program)
    spec = importlib.util.spec_from_file_location("filch", os.path.join(found.stdout[:-1], "filch", "__init__.py"))
    assert spec is not None and spec.loader is not None
    sys.modules["filch"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["filch"])


_load()
