"""Runs the graphs of graph.go on dask.distributed.

Reads "GRAPH WIDTH STEPS SECONDS" and prints the nanoseconds that it took.
"""

import hashlib
import importlib
import sys
import time
from typing import Any

distributed: Any = importlib.import_module("distributed")  # it has no types


def compute(step: int, iterations: int, *inputs: int) -> int:
    assert all(i == step - 1 for i in inputs)
    hashlib.pbkdf2_hmac("sha256", b"", b"", iterations)  # releases the GIL
    return step


def timed(iterations: int) -> float:
    began = time.perf_counter()
    compute(0, iterations)
    return time.perf_counter() - began


def main() -> None:
    speed = 5000 / min(timed(5000) for _ in range(20))
    cluster = distributed.LocalCluster(
        n_workers=2,
        threads_per_worker=1,
        host="127.0.0.1",
        dashboard_address=None,
        silence_logs=50,
    )
    with cluster, distributed.Client(cluster) as client:
        for run, line in enumerate(sys.stdin):
            graph, width, steps, seconds = line.split()
            name, xs = f"run-{run}", range(int(width))
            levels = (len(xs) - 1).bit_length() if graph == "butterfly" else 1
            iterations = int(speed * float(seconds))
            began = time.perf_counter_ns()
            tasks: dict[tuple[str, int, int], tuple[Any, ...]] = {}
            for t in range(int(steps)):
                stride = 1 << (t - 1) % levels
                for x in xs:
                    near = (x - stride, x, x + stride)
                    inputs = [(name, t - 1, y) for y in near if t and y in xs]
                    tasks[name, t, x] = (compute, t, iterations, *inputs)
            client.get(tasks, [(name, int(steps) - 1, x) for x in xs])
            print(time.perf_counter_ns() - began, flush=True)


if __name__ == "__main__":
    main()
