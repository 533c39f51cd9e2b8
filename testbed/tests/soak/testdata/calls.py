"""A job of the soak test. Usage: calls.py NAME TASKS FAILING SECONDS [FLAG VALUE]..."""

import sys
import time
from typing import Any

import filch


def work(name: str, index: int, failing: int, seconds: float) -> str:
    time.sleep(seconds)
    if index == failing:
        raise ValueError(f"{name}-{index}")
    return f"{name}-{index}"


def main() -> int:
    """Print a line for each call, and return the number of calls that failed."""
    name, tasks, failing, seconds, *flags = sys.argv[1:]
    placement: dict[str, Any] = {flag.lstrip("-"): [value] for flag, value in zip(flags[::2], flags[1::2])}
    failures = 0
    with filch.Executor(max_workers=2, name=name, **placement) as pool:
        futures = [pool.submit(work, name, index, int(failing), float(seconds)) for index in range(int(tasks))]
        for future in futures:
            try:
                print(future.result())
            except ValueError as error:
                print(error)
                failures += 1
    return failures


if __name__ == "__main__":
    sys.exit(main())
