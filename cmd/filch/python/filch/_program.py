"""The state of the calling program that its workers must share.

Workers come and go, so a worker that read a module from its file would see later edits, and one map would mix two
versions. Workers therefore get the program's own modules from the executor, which remembers their sources.
"""

from __future__ import annotations

import os
import site
import sys
import sysconfig

LIBRARY_DIRECTORY = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


def installed_directories() -> tuple[str, ...]:
    """Return the directories whose modules are not expected to change, each with a final separator."""
    directories = [sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()]
    return tuple(os.path.join(directory, "") for directory in [*directories, os.path.dirname(__file__)])


def _read(path: str) -> bytes | None:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError:
        return None


class Version:
    """One state of the program. A worker serves a single version."""

    def __init__(self, sources: dict[str, bytes | None]) -> None:
        self.path = list(sys.path)
        self.directory = os.getcwd()
        self.sources = sources

    def agree_on(self, path: str, source: bytes) -> bytes:
        """Return the source for a worker that has read a module's file. The first to read a module decides."""
        agreed = self.sources.setdefault(path, source)
        return source if agreed is None else agreed


class Program:
    """Notices when the program reloads a module, or changes its directory or its search path."""

    def __init__(self) -> None:
        self._installed = installed_directories()
        self._module_count = 0
        self._specs: dict[str, object] = {}  # a module gets a new spec whenever it is loaded
        self._version = Version({})

    def version(self) -> Version:
        if len(sys.modules) != self._module_count:
            self._find_modules()
        for name, known in self._specs.items():
            module = sys.modules.get(name)
            spec = getattr(module, "__spec__", None)
            if spec is not known:
                self._specs[name] = spec
                self._remember(getattr(module, "__file__", ""), was_reloaded=known is not NotImplemented)
        if sys.path != self._version.path or os.getcwd() != self._version.directory:
            self._version = Version(dict(self._version.sources))
        return self._version

    def _find_modules(self) -> None:
        self._module_count = len(sys.modules)
        for name, module in list(sys.modules.items()):
            try:
                path = object.__getattribute__(module, "__file__")  # getattr would load a lazy module
            except AttributeError:
                continue
            if isinstance(path, str) and path.endswith(".py") and not path.startswith(self._installed):
                self._specs.setdefault(name, NotImplemented)

    def _remember(self, path: str, was_reloaded: bool) -> None:
        source = _read(path)
        if was_reloaded or self._version.sources.setdefault(path, source) != source:
            self._version = Version({**self._version.sources, path: source})
