"""The methods of Log that store and read checkpoints."""

import hashlib
from collections.abc import Callable
from typing import Any

from ._arguments import check_number, check_text, to_bytes
from ._deadline import Deadline
from ._responses import read_bytes, settle
from ._types import Checkpoint, CheckpointData, Data, Error, Refused


def _checkpoint(document):
    return Checkpoint(*(document[key] for key in ("upto", "size", "sha256", "complete", "time_ms")),
                      document.get("name", ""))


class CheckpointMethods:
    """A base class of Log."""

    _timeout: float
    _get: Callable[..., Any]
    _get_producer: Callable[..., Any]

    def checkpoints(self) -> list[Checkpoint]:
        """Returns the descriptions of the stored checkpoints, oldest first."""
        return [_checkpoint(found) for found in self._get("/v1/checkpoints")["checkpoints"]]

    def put_checkpoint(self, upto: int, data: Data, *, name: str) -> Checkpoint:
        """Stores an application's state in the cluster. Repeating an identical upload succeeds.

        Before you trim the records that the checkpoint covers, verify it with get_checkpoint(). A cluster has one
        series of checkpoints, so only one application can use checkpoints.
        The newest checkpoint keeps all later records on disk, so delete it if it becomes outdated.

        Args:
            upto: The LSN of the last record that the state includes. Only a number is accepted, because the cluster
                cannot know which records the application has processed.
            data: The serialized state. Text is encoded as UTF-8.
            name: The application's name, with up to 64 letters, digits and `-_.`.

        Raises:
            Refused: With the code `conflict` if the checkpoints have another name or there is another one for `upto`
                or a later LSN, or `too_large` if `data` exceeds the gateway's limit of at most 16 MiB.
            Error: With the code `unknown_outcome` if the checkpoint may have been stored, or `damaged` if the stored
                data has a different SHA-256 hash.
        """
        check_number("upto", upto)
        check_text("name", name)
        data = to_bytes(data)

        document = self._get_producer().gateways.change(
            "PUT", f"/v1/checkpoints/{upto}", {"name": name}, Deadline(self._timeout), data)
        _verify_checkpoint(upto, data, document["sha256"])
        return _checkpoint(document)

    def load_checkpoint(self, *, name: str) -> CheckpointData | None:
        """Downloads the checkpoint from which a replica starts. Returns None if the replica has to start at LSN 1.

        Continue with a tail from `upto` + 1, or from 1. If that tail fails with the code `trimmed`, load again, unless
        the error's `details` have `gap_lsn`.

        Raises:
            Refused: With the code `not_found` if there is no checkpoint and records were trimmed, or `conflict` if the
                checkpoints have another name.
            Error: With the code `damaged` if the data does not match its SHA-256 hash.
        """
        # A replica stores its checkpoint before it trims, so the log's start must be read before the checkpoint.
        first_lsn = self._get("/v1/retention")["first_lsn"]
        checkpoint = self.get_checkpoint(name=name)
        if checkpoint is None and first_lsn > 1:
            raise Refused("not_found", f"there is no checkpoint, and the records before LSN {first_lsn} were trimmed",
                          "store a checkpoint from a replica that has read the trimmed records")
        return checkpoint

    def get_checkpoint(self, upto: int | str | None = None, *, name: str) -> CheckpointData | None:
        """Downloads the checkpoint for the LSN `upto`, or by default the latest one. Returns None if there is none.

        None does not mean that the log is complete, so start a replica with load_checkpoint() instead.

        Raises:
            Refused: With the code `conflict` if the checkpoints have another name.
            Error: With the code `damaged` if the data does not match its SHA-256 hash.
        """
        check_text("name", name)
        if upto is not None:
            check_number("upto", upto)

        try:
            found = self._get(f"/v1/checkpoints/{upto or 'latest'}", {"name": name}, read=read_bytes)
        except Refused as refusal:
            if refusal.code == "not_found":
                return None
            raise

        checkpoint = CheckpointData(int(found["headers"]["Raftd-Upto"]), found["data"])
        _verify_checkpoint(checkpoint.upto, checkpoint.data, found["headers"]["Raftd-Sha256"])
        return checkpoint

    def delete_checkpoint(self, upto: int, *, name: str) -> None:
        """Deletes the checkpoint and the incomplete uploads for the LSN `upto`.

        Raises:
            Refused: Nothing was deleted. The code is `not_found` if there is no such checkpoint, or `conflict` if an
                upload was completed during the call or the checkpoints have another name.
            Error: With the code `unknown_outcome` if the deletion may have taken effect.
        """
        check_number("upto", upto)
        check_text("name", name)

        # With the IDs, a retry cannot delete a checkpoint that was stored or completed later.
        listed = self._get("/v1/checkpoints", {"name": name})["checkpoints"]
        selected = [found for found in listed if found["upto"] == upto]
        if not selected:
            raise Refused("not_found", f"there is no checkpoint for LSN {upto}")

        gateways, path = self._get_producer().gateways, f"/v1/checkpoints/{upto}"
        for deleted, found in enumerate(selected):
            query = {"name": name, "id": found["id"]}
            if not found["complete"]:
                query["incomplete"] = "true"
            status, document, lost = gateways.call("DELETE", path, query, Deadline(self._timeout))
            if document.get("error", {}).get("code") != "not_found":  # Another client may have been faster.
                settle("DELETE", status, document, lost + deleted)


def _verify_checkpoint(upto, data, expected):
    if (actual := hashlib.sha256(data).hexdigest()) != expected:
        raise Error("damaged", f"the checkpoint for LSN {upto} is corrupt: the data has the SHA-256 hash {actual}, but "
                    f"the cluster reports {expected}")
