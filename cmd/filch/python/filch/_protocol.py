"""The frames on the channel between an executor and a worker. Both always come from the same release of filch."""

from __future__ import annotations

import struct
from typing import Union

HEADER = struct.Struct("<cQ")  # the kind and the length of a frame; node/carry/channel reads this too
NUMBER = struct.Struct("<Q")
SECONDS = struct.Struct("<d")

# From the executor to a worker.
SETUP = b"I"  # the program's state and the initializer
BLOB = b"B"  # the number and the contents of a large value
FORGET = b"D"  # the number of a large value that is no longer needed
FUNCTION = b"F"  # the function of the following calls
PREPARE = b"P"  # import what the function needs, and answer READY
CALL = b"C"  # the arguments of a call
CALL_AHEAD = b"A"  # the arguments of a call that was sent while the worker was busy
SOURCE = b"M"  # the answer to WANT_SOURCE
QUIT = b"Q"

# From a worker to the executor.
HELLO = b"H"
READY = b"Y"
BAD_INITIALIZER = b"Z"
RESULT = b"R"  # the run time, and the pickled result
EXCEPTION = b"X"  # the run time, and a description of the exception
SKIPPED = b"S"  # a CALL_AHEAD was not run, because another worker may get to it sooner
STDOUT = b"O"
STDERR = b"E"
WANT_SOURCE = b"U"  # the path of a module, and the source that the worker has found there

# From the worker's node to the executor.
REMOTE = b"N"  # the worker runs on another node
WRITTEN = b"W"  # the worker has changed a file, which reaches this machine only when the worker exits

# Calls that take this many seconds are not worth sending ahead.
LONG_CALL = 0.2

# WORKER_VARIABLE is set in workers. It holds the first directory of the program's sys.path.
WORKER_VARIABLE = "FILCH_PYTHON_WORKER"
# IMPORTING_VARIABLE is set while a worker imports the caller's script.
IMPORTING_VARIABLE = "FILCH_PYTHON_IMPORTING"

# A Payload is the parts of a pickle, and its out-of-band buffers. A number stands for a blob.
Payload = tuple[list[Union[bytes, int]], list[int]]
