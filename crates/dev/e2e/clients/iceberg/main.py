"""Runs one scenario: main.py MODULE.FUNCTION directory|bucket|rest.

`tests/it/iceberg.rs` starts the servers, and names them in the environment.
"""

import importlib
import os
import sys
import time
from pathlib import Path

from lake import Lake

os.environ["TZ"] = "UTC"
time.tzset()
module, function = sys.argv[1].split(".")
try:
    getattr(importlib.import_module(module), function)(Lake(sys.argv[2]))
except BaseException:
    for log in sorted(Path().glob("writer-*.log"))[-2:]:
        print(f"--- {log}\n{log.read_text()[-3000:]}", file=sys.stderr)
    raise
