"""The command of each task."""

from filch._worker import main

if __name__ == "__main__":  # multiprocessing imports this file again in the children of a call
    main()
