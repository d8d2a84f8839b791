"""Offers folders to `net recv` (docs/protocol/exchange.md, "Catalogues")."""

import json

from association import Association
from calls import Calls
from exchange import Blob, Exchange, cut
from identity import base32
from wire import write

ENTRY = "path:bytes mode:u16 changed:u64"
RECORDS = {
    "FOLDER": (1, ENTRY),
    "FILE": (2, ENTRY + " size room content:32"),
    "BLOB": (3, "blob:32 size"),
    "LINK": (4, "path:bytes target:bytes"),
}
# When everything was changed last: nanoseconds since 1970.
CHANGED = 1_800_000_000 * 10**9


def record(name: str, *values: int | bytes) -> bytes:
    kind, layout = RECORDS[name]
    return bytes([kind]) + write(layout, *values)


def catalogue(files: dict[str, bytes | None]) -> tuple[Blob, Blob]:
    """That of a folder, and the blob with the content of all files.

    `files` maps paths to contents, in the order of catalogues; None is a folder. No content has holes.
    """
    records, chunks = b"ncat\1", []
    for path, content in files.items():
        if content is None:
            records += record("FOLDER", path.encode(), 0o755, CHANGED)
        else:
            own, size = cut(content), len(content)
            records += record("FILE", path.encode(), 0o644, CHANGED, size, size, Blob(*own).id)
            chunks += own
    contents = Blob(*chunks)
    if chunks:
        records += record("BLOB", contents.id, sum(map(len, chunks)))
    return Blob(*cut(records)), contents


class Transfer:
    """One call of the `inbox`, which is offered one folder after another."""

    def __init__(self, association: Association):
        self.exchange, self.calls = Exchange(association), Calls(association)
        self.call = self.items = None

    def send(self, files: dict[str, bytes | None]) -> dict[str, str]:
        """Offers a folder. When the receiver is done with it: what became of each entry."""
        entries, contents = catalogue(files)
        self.exchange.blobs |= {entries.id: entries, contents.id: contents}
        offer = json.dumps({"folder": {"catalogue": base32(entries.id), "dry_run": False}}).encode()
        if self.items:
            self.items.send(offer)
        else:
            self.call, self.items = self.calls.begin("inbox", offer)
        became = {}
        while True:
            self.calls.run(lambda: self.exchange.read() or self.items.messages)
            match json.loads(self.items.take()):
                case {"entry": entry}:
                    became[entry["path"]] = entry["is"]
                case {"settled": _}:
                    return became

    def done(self) -> dict[str, int]:
        """Offers no more; the receiver's answer."""
        self.items.finish()
        return json.loads(self.calls.answer(self.call).body)
