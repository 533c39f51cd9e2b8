"""The command of each task."""

import os
import sys

if __name__ == "__main__":  # multiprocessing imports this file again in the children of a call
    sys.path.insert(0, os.path.join(os.path.dirname(__file__), "library.zip"))
    from filch._worker import main

    main()
