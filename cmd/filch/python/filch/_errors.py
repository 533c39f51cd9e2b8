"""The exceptions and warnings of this package.

A pickle names the module of an exception, and programs may have stored such pickles, so these classes must stay here.
"""

from __future__ import annotations

import functools
import re
import warnings
from concurrent.futures.process import BrokenProcessPool


class WorkerDied(BrokenProcessPool):
    """A call has ended its worker, or filch could not complete it. The executor still works."""


class MissingStateError(RuntimeError):
    """Workers lack some state of the program, or filch suspects that they do, so a call's result could be wrong.

    These are the causes:

    - The script seems to make a setting that workers do not get, or replaces a function of the standard library.
    - A module's variable has a value that cannot be pickled, or a changed result of a cache cannot be sent.
    - A worker's import of a module gives another definition than the program's.
    - A global holds a part of a module's object that workers cannot find, or a call would get a copy of shared storage.
    - The script has entered its code in another module's registry, as with Sequence.register(Pair).
    - A new worker cannot continue its predecessor's random numbers, or cannot inherit its variables.
    """


class FilchWarning(RuntimeWarning):
    """filch cannot use a node, or has another problem that fails no call."""


def warn(message: str) -> None:
    """Issue a FilchWarning. If the program turns warnings into errors, it is printed, so that the pool goes on."""
    try:
        warnings.warn_explicit(message, FilchWarning, "filch", 0)
    except FilchWarning as warning:
        warnings.showwarning(warning, FilchWarning, "filch", 0)


@functools.lru_cache(maxsize=None)
def warn_once(message: str) -> None:
    warn(message)


def refuse(problem: str) -> None:
    """Raise a MissingStateError, unless the program ignores the warnings with this text.

    A filter that ignores all warnings does not count, because many programs have one for other reasons.
    """
    for action, pattern, category, _, _ in list(warnings.filters):
        has_text = isinstance(pattern, re.Pattern) and pattern.match(problem) and not pattern.match("")
        if has_text and action == "ignore" and issubclass(FilchWarning, category):
            return
    beginning = re.split(r"[^\w .'-]", problem)[0].strip()  # it has no character that needs an escape
    raise MissingStateError(
        f'{problem}. If no call depends on this, run warnings.filterwarnings("ignore", "{beginning}") first.'
    )


class RemoteTraceback(Exception):
    """The traceback of a call in its worker. It is the cause of the call's exception."""
