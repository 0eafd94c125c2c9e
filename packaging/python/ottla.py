"""The module of the `ottla` wheel.

`import ottla` gives the test broker of `ottla_testing`, and `python -m ottla` runs the
`ottla` command.
"""

import os
import sys
from typing import NoReturn

from ottla_testing import Broker, BrokerError, find_binary

__all__ = ["Broker", "BrokerError", "find_binary"]


def _run_command() -> NoReturn:
    """Replaces this process, so that the command gets its signals and sets the status."""
    try:
        os.execv(find_binary(), ["ottla", *sys.argv[1:]])
    except (BrokerError, OSError) as error:
        sys.exit(f"error: cannot run ottla: {error}")


if __name__ == "__main__":
    _run_command()
