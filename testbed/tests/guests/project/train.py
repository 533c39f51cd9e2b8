"""Print the sum of the first 20 factorials, each of which is a call."""

import math

import filch

with filch.Executor() as pool:
    print(sum(pool.map(math.factorial, range(20))))
