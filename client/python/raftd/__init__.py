"""A client for a raftd cluster's HTTP API. It needs Python 3.11 or newer and has no dependencies.

    import raftd

    with raftd.Log("http://127.0.0.1:7301") as log:
        print(log.append("hello").last_lsn)
        for record in log.tail():
            print(record.lsn, record.data)

Log is the blocking client, and AsyncLog is its counterpart for asyncio. docs/guides/python.md is the user guide.
"""

from ._async_log import AsyncLog
from ._log import Log
from ._types import (Checkpoint, CheckpointData, Committed, Cursor, Erased, Error, NewRecord, Record, Refused, Remnant,
                     Retention, RetentionRule, Topic, TopicPolicy, Trimmed, Unknown)

__version__ = "0.7.0.dev0"  # must match the version in the top-level CMakeLists.txt
__all__ = ["AsyncLog", "Checkpoint", "CheckpointData", "Committed", "Cursor", "Erased", "Error", "Log", "NewRecord",
           "Record", "Refused", "Remnant", "Retention", "RetentionRule", "Topic", "TopicPolicy", "Trimmed", "Unknown"]
