"""The "filch run" whose tasks are the workers of an executor."""

from __future__ import annotations

import base64
import contextlib
import importlib.machinery
import importlib.util
import json
import marshal
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from types import CodeType
from typing import Any, NamedTuple

from .._protocol import THREAD_VARIABLES, TIMED_OUT, TIMEOUT_VARIABLE, WORKER_VARIABLE
from .._state._program import LIBRARY_DIRECTORY
from .._state._references import PACKAGE_DIRECTORY
from ._advice import Advisor
from ._link import TIME_LIMIT, Outcome

MAX_TEMPDIR_LENGTH = 70  # the path of a socket is limited to about a hundred bytes
COMPETITION_INTERVAL = 3.0  # how long a look at the cluster's load stays valid, in seconds
LIST_TIMEOUT = 1.0  # how long that look may hold up the pool's thread, in seconds
UNCHECKED_BYTECODE_HEADER = importlib.util.MAGIC_NUMBER + b"\1" + bytes(11)  # Python ignores the source; see PEP 552


def filch_program() -> str:
    return os.environ.get("FILCH_PROGRAM", "filch")


class Cluster(NamedTuple):
    cores: list[int]  # the cores of each usable node; empty if this machine has no node
    unusable: dict[str, str]  # the names of the nodes that cannot run this machine's Python, by their IDs
    own_names: list[str]  # the name and the ID of this machine's node


def _list_nodes(timeout: float | None) -> list[dict[str, Any]]:
    command = [filch_program(), "nodes", "-o", "json"]
    listing = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout)
    return list(json.loads(listing.stdout)) if listing.returncode == 0 and listing.stdout else []


def survey_cluster(allow_restricted: bool = False) -> Cluster:
    cluster = Cluster([], {}, [])
    if WORKER_VARIABLE in os.environ:  # a call that waited for other tasks could hold the last core that they need
        return cluster
    nodes = _list_nodes(timeout=None)
    platform = [(node["os"], node["arch"]) for node in nodes if node["self"]]
    for node in nodes:
        if node["self"]:
            cluster.own_names.extend([node["name"], node["id"]])
            cluster.cores.append(node["cores"])
        elif node["state"] != "alive" or "exec" not in node["kinds"]:
            continue
        elif node.get("distrusts") or (node.get("restricted") and not allow_restricted):
            continue
        elif [(node["os"], node["arch"])] != platform or node.get("files") == "directory":
            cluster.unusable[node["id"]] = node["name"]
        else:
            cluster.cores.append(node["cores"])
    return cluster


class Competition:
    """Finds out whether an executor has the cluster to itself, so that replacing a worker would help nobody."""

    def __init__(self) -> None:
        self._is_absent = False
        self._valid_until = 0.0

    def is_absent(self, now: float) -> bool:
        if now >= self._valid_until:
            self._valid_until = now + COMPETITION_INTERVAL
            try:
                self._is_absent = _has_one_job([node for node in _list_nodes(LIST_TIMEOUT) if node["state"] == "alive"])
            except (OSError, subprocess.TimeoutExpired, KeyError, TypeError):  # an unknown load counts as competition
                self._is_absent = False
        return self._is_absent


def _has_one_job(nodes: list[dict[str, Any]]) -> bool:
    for node in nodes:
        if node.get("cordoned") or node["load"]["queued_core_seconds"]:
            return False
    return bool(nodes) and sum((node.get("gauges") or {}).get("open_jobs", 0) for node in nodes) <= 1


class Run:
    """A filch process, and the temporary directory that it shares with this process.

    filch keeps one connection to the socket open. When that ends, even because this process was killed, filch stops the
    workers and removes the directory. A second run of an executor uses the library and the blobs of the first.
    """

    def __init__(self, flags: list[str], environment: dict[str, str], first: Run | None = None) -> None:
        parent = None if len(tempfile.gettempdir()) <= MAX_TEMPDIR_LENGTH else "/tmp"
        self.directory: str = os.path.realpath(tempfile.mkdtemp(prefix="filch-python-", dir=parent))
        shared = os.path.join((first or self).directory, "shared")
        self.working_directory: str = first.working_directory if first else os.getcwd()
        self.advisor = Advisor(flags)
        self.blob_directory: str = os.path.join((first or self).directory, "blobs")  # the run serves these files
        self.listener = socket.socket(socket.AF_UNIX)
        try:
            worker = os.path.join(shared, "filch_worker.py")
            if first is None:
                os.mkdir(self.blob_directory)
                os.mkdir(shared)
                _copy_library(shared)
            self.listener.bind(os.path.join(self.directory, "channel"))
            self.listener.listen(socket.SOMAXCONN)
            if "--local" not in flags:
                flags = [*flags, "--allow-write", shared]
            command = shlex.join([sys.executable, *_interpreter_flags(), worker])
            self.process = subprocess.Popen(
                [filch_program(), "run", *flags, "--python-channel", self.directory, "-o", "json", "-N0", command],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0,
                env=environment, cwd=self.working_directory,
            )
        except BaseException:
            self.remove()
            raise
        assert self.process.stdin and self.process.stdout and self.process.stderr
        self.rows, self.records, self.notices = self.process.stdin, self.process.stdout, self.process.stderr

    def start_tasks(self, count: int) -> None:
        try:
            self.rows.write(b"worker\n" * count)
        except BrokenPipeError:
            pass  # the end of the process's output reports this

    def remove(self) -> None:
        self.listener.close()
        shutil.rmtree(self.directory, ignore_errors=True)


def _copy_library(shared: str) -> None:
    """Give workers a copy of the library, because other nodes may change the files that they are shown.

    The copy is one archive, since each file would cost time both in this process and on every node.
    """
    copy = os.path.join(shared, "library.zip")
    if os.path.isfile(LIBRARY_DIRECTORY):  # this process is a worker, or the child of one
        directory, archive = os.path.dirname(LIBRARY_DIRECTORY), LIBRARY_DIRECTORY
    else:
        directory, archive = LIBRARY_DIRECTORY, importlib.util.cache_from_source(__file__) + ".zip"
    shutil.copy(os.path.join(directory, "filch_worker.py"), shared)
    with contextlib.suppress(OSError):
        if archive == LIBRARY_DIRECTORY or os.path.getmtime(archive) >= max(map(os.path.getmtime, _sources())):
            shutil.copyfile(archive, copy)
            return
    _write_archive(copy)
    with contextlib.suppress(OSError):  # the cache may be read-only
        os.replace(shutil.copyfile(copy, archive + os.urandom(8).hex()), archive)


def _sources() -> list[str]:
    return [
        os.path.join(directory, name)
        for directory, _, names in os.walk(PACKAGE_DIRECTORY) for name in names if name.endswith(".py")
    ]


def _write_archive(path: str) -> None:
    """Archive the library's bytecode, and its sources for a call's child processes with other versions of Python."""
    import compileall
    import zipfile

    compileall.compile_dir(PACKAGE_DIRECTORY, quiet=2)  # for later programs, as an installer would
    with zipfile.ZipFile(path, "w", strict_timestamps=False) as archive:
        for source in _sources():
            name = "filch/" + os.path.relpath(source, PACKAGE_DIRECTORY)
            code = importlib.machinery.SourceFileLoader(name, source).get_code(name)  # this reads the cached bytecode
            assert code
            archive.writestr(name + "c", UNCHECKED_BYTECODE_HEADER + marshal.dumps(_with_filename(code, name)))
            archive.write(source, name, zipfile.ZIP_DEFLATED)


def _with_filename(code: CodeType, name: str) -> CodeType:
    constants = tuple(_with_filename(c, name) if isinstance(c, CodeType) else c for c in code.co_consts)
    return code.replace(co_filename=name, co_consts=constants)


def without_library(path: list[str]) -> list[str]:
    """Return a search path for workers, which have their own copy of this library."""
    return [entry for entry in path if entry != LIBRARY_DIRECTORY]


def _interpreter_flags() -> list[str]:
    flags = ["-O"] * sys.flags.optimize + ["-b"] * sys.flags.bytes_warning
    if sys.flags.utf8_mode or sys.version_info >= (3, 15):  # the mode is the default from Python 3.15 on
        flags.append(f"-Xutf8={sys.flags.utf8_mode}")
    if mode := sys._xoptions.get("lazy_imports"):
        flags.append(f"-Xlazy_imports={mode}")
    return flags


def worker_environment(cores: int, threads: int | None, timeout: float | None) -> dict[str, str]:
    """Return the environment of workers. Unlike cores, threads overrides the program's own limits on threads."""
    environment = {**dict.fromkeys(THREAD_VARIABLES, str(cores)), **os.environ}
    if "NPROC" in os.environ and "PJRT_NPROC" not in os.environ:  # JAX would prefer filch's variable to the user's
        del environment["PJRT_NPROC"]
    if threads is not None:
        environment.update(dict.fromkeys(THREAD_VARIABLES, str(threads)))
    if not environment.get("PYTHONHASHSEED", "").isdigit():
        # All workers hash strings alike, and so agree on the order of a set, as forked processes do.
        environment["PYTHONHASHSEED"] = str(hash("filch") % (1 << 32))
    if script := getattr(sys.modules["__main__"], "__file__", None):  # filch searches it for withheld variables
        environment["FILCH_PYTHON_SCRIPT"] = os.path.abspath(script)
    environment[TIMEOUT_VARIABLE] = "" if timeout is None else str(float(timeout))
    environment[WORKER_VARIABLE] = [*without_library(sys.path), ""][0]
    environment["PYTHONPATH"] = os.pathsep.join(without_library(environment.get("PYTHONPATH", "").split(os.pathsep)))
    return environment


def _stream_text(record: dict[str, Any], name: str) -> str:
    return record.get(name) or base64.b64decode(record.get(name + "_base64", "")).decode(errors="replace")


def parse_record(line: bytes, advisor: Advisor) -> tuple[Outcome, str, str]:
    """Return the outcome of a task, and the standard output and error that its worker has not forwarded."""
    record: dict[str, Any] = json.loads(line)
    output, errors = _stream_text(record, "stdout"), _stream_text(record, "stderr")
    token, status = "", -record.get("signal", 0) or record["exit"]
    if trailer := re.search(r"\n([0-9a-f]{24}) (-?\d+)", output):
        output = output.replace(trailer[0], "")
        if record["state"] == "done":
            token, status = trailer[1], int(trailer[2])
    if record.get("reason"):
        problem = "was stopped: " + advisor.in_python_terms(record["reason"])
    elif status == TIMED_OUT:
        problem = TIME_LIMIT
    elif status < 0:
        problem = f"was killed by signal {-status} ({signal.strsignal(-status)})"
    else:
        problem = f"exited with code {status}"
    return Outcome(record["seq"], token, problem), output, errors
