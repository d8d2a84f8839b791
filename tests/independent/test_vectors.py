"""The test vectors of docs/protocol/vectors.md, made from the other pages alone."""

import re
import unittest
from pathlib import Path

from blake3 import blake3

import exchange
import flood
import frames
import logs
from calls import LONG, PLANE, SHORT, VERSION, Call, Cancel, Reply, decode
from exchange import Blob, cut, splitmix
from handshake import AES, CHACHA, FRESH, Answer, Dial, Hello, Welcome, data_key, mac, mesh_key
from identity import Identity, Invite, Mesh, Ticket, base32, x25519
from lanes import label
from packet import Epoch
from statements import DIALABLE, NODE, RELAYS, TAGS, links, node, short, state, tags
from transfer import record
from wire import Way, lengthy, little, varint

PAGES = Path(__file__).parents[2] / "docs/protocol"
FIRST, SECOND = Identity(bytes([1]) * 32), Identity(bytes([2]) * 32)
MESH = Mesh(bytes([3]) * 32, bytes([4]) * 32)
# Of the statements, in microseconds.
NOW = 1_800_000_000_000_000


def section(heading: str) -> dict[str, str]:
    """The values below a heading."""
    block = (
        (PAGES / "vectors.md").read_text().split(f"\n## {heading}\n")[1].split("```text\n")[1].split("```")[0]
    )
    # A line without a name goes on with the one above it.
    lines = re.sub(r"\n {3,}", "", block).splitlines()
    return {name.strip(): value for name, value in (line.split(" = ") for line in lines)}


class Vectors(unittest.TestCase):
    maxDiff = None

    def same(self, heading: str, made: dict[str, bytes | str]) -> None:
        made = {name: value if isinstance(value, str) else value.hex() for name, value in made.items()}
        self.assertEqual(section(heading), made)

    def test_identities(self):
        made = {}
        for n, who in enumerate((FIRST, SECOND), 1):
            made |= {f"seed {n}": who.seed, f"entity id {n}": who.entity}
            made |= {f"X25519 secret {n}": who.secret, f"X25519 public {n}": x25519(who.entity)}
        ticket = Ticket(SECOND.entity, (("127.0.0.1", 9000), ("2001:db8::1", 1)))
        made |= {"entity id 2, printed": base32(SECOND.entity)}
        made |= {"ticket": str(ticket), "invite": str(Invite(MESH, ticket))}
        self.same("Identities", made)
        self.assertEqual(Invite.parse(made["invite"]), Invite(MESH, ticket))

    def test_keys_of_a_mesh(self):
        made = {"mesh id": MESH.id, "mesh key": MESH.key, "psk0": mesh_key(MESH, b"net psk0")}
        made |= {"mac1": mesh_key(MESH, b"net mac1", SECOND.entity)}
        made |= {"cookie reply": mesh_key(MESH, b"net cookie", SECOND.entity)}
        made |= {"versions reply": mesh_key(MESH, b"net versions", SECOND.entity)}
        self.same("Keys of a mesh", made)

    def test_handshake(self):
        page = {name: bytes.fromhex(value) for name, value in section("Handshake").items()}
        dial = self.dial()
        hello = Hello(FIRST.entity, bytes([1, 2, 3, 4]), (5, 6), association=(7, False), ciphers=CHACHA)
        self.assertEqual(page["payload 1"], hello.encode())
        self.assertEqual(page["message 1"], dial.message)

        answer = Answer(SECOND, MESH, dial.message)
        self.assertEqual(answer.hello.encode(), hello.encode())
        welcome = Welcome((5, 6), 0x1A1B1C1D, bytes([5, 6, 7, 8]), FRESH, 7, observed=("192.0.2.1", 7000))
        self.assertEqual(page["payload 2"], welcome.encode())
        ephemeral, token = page["responder's ephemeral secret"], page["path token"]
        message, theirs = answer.reply(welcome, token, ephemeral)
        self.assertEqual(page["message 2"], message)

        heard, ours = dial.finish(message)
        self.assertEqual((heard, ours.token), (welcome, token))
        for who, seals, opens in (("initiator's", ours, theirs), ("responder's", theirs, ours)):
            key = page[f"{who} data key"]
            self.assertEqual(opens.open(seals.seal(1, b"frames")), b"frames")
            self.assertEqual(Epoch(0, 0, key, key, CHACHA, None).open(seals.seal(1, b"frames")), b"frames")

    def dial(self) -> Dial:
        page = section("Handshake")
        payload, ephemeral = (bytes.fromhex(page[n]) for n in ("payload 1", "initiator's ephemeral secret"))
        return Dial(FIRST, MESH, SECOND.entity, payload, index=0x0A0B0C0D, ephemeral=ephemeral)

    def test_data_keys(self):
        half = bytes([9]) * 32
        made = {"half of Split": half}
        made |= {"ChaCha20-Poly1305": data_key(half, CHACHA), "AES-256-GCM": data_key(half, AES)}
        self.same("Data keys", made)

    def test_cookie(self):
        page = {name: bytes.fromhex(value) for name, value in section("Cookie").items()}
        dial = self.dial()
        dial.answer_cookie(page["cookie reply"])
        self.assertEqual(dial.message[-16:], page["mac2"])
        self.assertEqual(mac(page["cookie"], dial.message[:-16]), page["mac2"])

    def test_versions_reply(self):
        reply = bytes([4, 3, 2, 3]) + self.dial().mac1
        reply += mac(mesh_key(MESH, b"net versions", SECOND.entity), reply)
        self.same("Versions reply", {"versions reply": reply})

    def test_data_packets(self):
        key = bytes([1]) * 32
        inside = frames.encode("PATH_RESPONSE", bytes(range(1, 9))) + frames.encode("PING")
        packets = [
            Epoch(0, 0x0A0B0C0D, key, key, cipher, None).seal(0x010203040506, inside)
            for cipher in (CHACHA, AES)
        ]
        self.same("Data packet", {"key": key, "frames": inside, "packet": packets[0]})
        self.same("Data packet, AES-256-GCM", {"packet": packets[1]})

    def test_frames(self):
        eight = bytes(range(1, 9))
        made = {
            "PADDING": frames.encode("PADDING"),
            "PING": frames.encode("PING"),
            "ACK": frames.encode_ack([(3, 5), (8, 9)], 250),
            "ACK with ECN counts": frames.encode_ack([(3, 5), (8, 9)], 250, (4, 0, 1)),
            "PATH_CHALLENGE": frames.encode("PATH_CHALLENGE", eight),
            "PATH_RESPONSE": frames.encode("PATH_RESPONSE", eight),
            "MIGRATE": frames.encode("MIGRATE", 300),
            "CLOSE": frames.encode("CLOSE", 513, 3),
            "PATH_CONFIRM": frames.encode("PATH_CONFIRM", eight),
            "extension": frames.extension(300, bytes([7, 7])),
        }
        self.same("Frames", made)
        for name, encoded in made.items():
            if name != "PADDING":
                self.assertEqual(len(frames.decode(encoded)), 1, name)

    def test_relays(self):
        first, second = 0x01020304, 0x05060708
        made = {
            "RELAY": frames.encode("RELAY", Way((first, second), done=1, ecn=2), bytes([7, 7])),
            "GONE": frames.encode("GONE", Way((first,)), second),
        }
        self.same("Relays", made)
        for name, encoded in made.items():
            self.assertEqual([frame.name for frame in frames.decode(encoded)], [name])

    def test_streams(self):
        def opening(mode: int) -> bytes:
            return frames.encode("OPEN", 1, mode, 16, 4096, b"logs")

        once, reliable, unordered = (opening(mode) for mode in range(3))
        messages, charged = b"\3one\0\5three", 3 * 64
        piece = (90, 0, bytes([7]) * 81)
        made = {
            "reliable": reliable
            + frames.encode("DATA", 1, 0, messages)
            + frames.encode("FIN", 1, 11, charged),
            "unordered": unordered
            + frames.encode("RUN", 1, 0, messages)
            + frames.encode("FIN", 1, 3, charged),
            "fire-and-forget": once + frames.encode("ONCE_RUN", 1, 0, 0, messages),
            "piece, unordered": unordered + frames.encode("FRAGMENT", 1, 0, *piece),
            "piece, fire-and-forget": once + frames.encode("ONCE_FRAGMENT", 1, 0, 0, 90, 0, piece[2][:80]),
            "reset and stop": reliable + frames.encode("RESET", 1, 513, 64) + frames.encode("STOP", 1, 7),
        }
        self.same("Streams", made)

    def test_lanes(self):
        long = bytes([VERSION, LONG]) + varint(11) + varint(100_000)
        made = {
            "short frames": label(PLANE, bytes([VERSION, SHORT])).encode(),
            "a long frame": label(PLANE, long).encode(),
        }
        self.same("Lanes", made)

    def test_calls(self):
        body, trace = b"[1,2]", bytes(range(1, 26))
        made = {
            "CALL": Call(1, "sum", body, low=1),
            "CALL, all fields": Call(70, "sum", body, 2, 300, True, trace, ((b"tag", b"\7"),), True),
            "REPLY": Reply(1, 0, b"3"),
            "REPLY, BUSY": Reply(70, 4, wait=20),
            "CANCEL": Cancel(70),
        }
        self.same("Calls", {name: frame.head() + frame.body for name, frame in made.items()})
        for frame in made.values():
            self.assertEqual(decode(frame.head() + frame.body), frame)

    def test_exchange(self):
        blob, other, number = Blob(b"one", b"three", b"one"), bytes([9]) * 32, 0x01020304
        file = b"".join(little(n, 8) for n in splitmix(1 << 17))
        frames = {
            "ASK": exchange.encode("ASK", number, other),
            "WANT": exchange.encode("WANT", number, other, 3, 0x10000, 0x10000),
            "HAVE": exchange.encode("HAVE", number, 10, little(1 << 0 | 1 << 1 | 1 << 8, 2)),
            "GIVE": exchange.encode("GIVE", number, b"some bytes"),
            "LACK": exchange.encode("LACK", number, 1),
            "LACK, denied": exchange.encode("LACK", number, 32 + 3),
        }
        made = {"list": blob.items[0], "blob id": blob.id}
        made |= {"cut": ",".join(str(len(chunk)) for chunk in cut(file))}
        self.same("Exchange", made | frames)
        for name, encoded in frames.items():
            self.assertEqual(exchange.decode(encoded).name, name.split(",")[0])

    def test_catalogue(self):
        changed = 1_800_000_000 * 10**9
        made = {
            "FOLDER": record("FOLDER", b"photos", 0o755, changed),
            "FILE": record("FILE", b"photos/sea.jpg", 0o644, changed, 300, 300, bytes([7]) * 32),
            "BLOB": record("BLOB", bytes([9]) * 32, 300),
            "LINK": record("LINK", b"photos/last.jpg", b"sea.jpg"),
        }
        self.same("Catalogue", made)

    def test_reads(self):
        def read(wait: int, stands: list[bytes], names: list[bytes]) -> bytes:
            frame = b"\4" + little(7, 8) + little(500, 4) + little(1 << 20, 4) + bytes([wait])
            frame += varint(len(stands)) + b"".join(little(shard, 2) + it for shard, it in enumerate(stands))
            return frame + varint(len(names)) + b"".join(map(lengthy, names))

        def position(minor: int, anchor: int) -> bytes:
            return little(4, 8) + little(minor, 8) + little(anchor, 4)

        total = 0
        for word in [0xA7, 1, (3 - 17) % 2**64]:
            total = ((total << 32 | total >> 32) ^ word) * 0x9E3779B97F4A7C15 % 2**64
        anchor = (total >> 34) * 4 + 2
        at, age, names = position(17, 0), varint(1_500_000), [b"plant/*"]
        made = {
            "oldest, at": read(0, [b"\0", b"\1" + at], []),
            "anchored": read(0, [b"\1" + position(17, anchor), b"\1" + position(16, anchor + 1)], []),
            "the last": read(1, [b"\2" + varint(2) + age], names),
            "since": read(2, [b"\3" + age], names),
            "amid the last": read(2, [b"\4" + varint(2) + at + position(70, 0)], names),
            "waited": read(2, [b"\5" + varint(2) + age + varint(300)], names),
            "waited, always": read(2, [b"\5" + varint(0) + varint(2**62 - 1) + varint(300)], names),
            "for a guest": read(2, [b"\0"], [*names, b"**"]),
        }
        self.same("Reads", made)

    def test_submissions(self):
        def submit(condition: bytes, producer: int) -> bytes:
            records = logs.run(producer, 9, 1, [(10**9, b"one"), (10**9 + 5, b"two")])
            return bytes([10]) + little(5, 8) + condition + records

        made = {
            "always": submit(b"\0", 0xA7),
            "barrier": submit(b"\1" + little(2**64 - 1, 8), 0xA7),
            "named": submit(b"\2" + little(9, 8), 2**63 + 0x33),
        }
        self.same("Submissions", made)

    def test_groups_of_readers(self):
        def head(kind: int, number: int) -> bytes:
            return bytes([kind]) + little(number, 8)

        def took(number: int, work: bytes) -> bytes:
            return head(14, number) + varint(3) + varint(17) + little(906, 4) + varint(1) + work

        entries = varint(0) + lengthy(b"21")
        run = little(7, 8) + little(3, 8) + lengthy(b"plant/7") + varint(9) + little(2000, 8)
        run += varint(1) + lengthy(entries)
        take = head(12, 7) + lengthy(b"workers") + little(2, 4) + little(1 << 20, 4)
        lost = head(13, 7) + varint(3) + varint(0) + varint(8)
        made = {
            "TAKE": take + varint(1) + lengthy(b"plant/*"),
            "LENT": head(13, 7) + varint(3) + varint(1) + varint(0) + little(4, 8) + varint(17) + run,
            "LENT, lost": lost,
            "TOOK, done": took(8, b"\0"),
            "TOOK, later": took(9, b"\1" + varint(1_500_000)),
            "TOOK, goes on": took(0, b"\2"),
        }
        self.same("Groups of readers", made)

    def test_statements(self):
        mesh = Mesh(bytes([7]) * 32, b"")
        statement = state(FIRST, mesh, TAGS, tags("gpu"), b"app", serial=NOW)
        made = {"seed": FIRST.seed, "mesh id": mesh.id, "slot": statement.slot()}
        made |= {"signed": statement.signed(mesh), "statement": statement.encode()}
        self.same("Statements", made)
        self.assertTrue(statement.valid(mesh))
        self.assertFalse(statement.valid(MESH))

    def test_tags(self):
        self.same("Tags", {"body": tags("acme\0price=2.5", "region=eu", "gpu", "memory_gb=80")})

    def test_nodes_and_links(self):
        other = bytes([1]) * 32
        made = {"entity id": other, "node": node(RELAYS | DIALABLE, (("192.0.2.1", 7411),), ("@eu",))}
        self.same("Nodes and links", made | {"links": links({other: 27})})

    def test_flood(self):
        statement = state(FIRST, Mesh(bytes([7]) * 32, b""), NODE, b"here", serial=NOW)
        slot, serial = statement.slot(), statement.serial
        made = {
            "note": flood.encode("NOTE", items=[(slot, serial)]),
            "ask": flood.encode("ASK", items=[(slot,)]),
            "enough": flood.encode("ENOUGH", items=[(short(FIRST.entity),)]),
            "sums": flood.encode("SUMS", 0, 255, items=[(slot[0], bytes([9]) * 8)]),
            "list": flood.encode("LIST", flood.NO_MORE, items=[(slot, serial, statement.digest()[:4])]),
            "want": flood.encode("WANT", 1, NOW // 1000),
            "give": flood.encode("GIVE", items=[statement]),
        }
        self.same("Flood", made)
        for name, encoded in made.items():
            self.assertEqual(flood.decode(encoded).name, name.upper())

    def test_logs(self):
        name = logs.Name(1, 1, 0xA7)
        records = logs.run(name.log, 9, 1, [(10**9, b"one"), (10**9 + 5, b"two")])
        made: dict[str, bytes | str] = {"file": str(name)}
        size = 0
        for what, position, marks, runs in (
            ("records", 1, {}, records),
            ("a mark", 3, {b"hold:fold/tasks": little(2, 8)}, b""),
            ("at rest", 3, {}, b""),
        ):
            made[what] = logs.commit(name, size, position, marks, runs)
            size += len(made[what])
        self.same("Logs", made)

    def test_snapshots(self):
        def snapshot(through: int, skipped: tuple[tuple[int, int, bytes], ...], state: bytes) -> bytes:
            ranges = b"".join(little(first, 8) + little(end, 8) + lengthy(why) for first, end, why in skipped)
            body = b"nfs\x01" + little(0xA7, 8) + little(through, 8) + varint(len(skipped)) + ranges
            body += lengthy(b"\1" + state)
            return body + blake3(body).digest()[:16]

        skipped = (4, 5, b"no such task"), (7, 9, b"damaged on the disk")
        made = {"through 3": snapshot(3, (), b"three"), "lacks 4, 7, 8": snapshot(8, skipped, b"four")}
        self.same("Snapshots", made)

    def test_images(self):
        def several(*parts: bytes) -> bytes:
            return varint(len(parts)) + b"".join(parts)

        def image(epoch: int, last: int, *lists: bytes) -> bytes:
            return b"ndi\x03" + little(epoch, 8) + little(last, 8) + b"".join(lists) + lengthy(b"\1three")

        source = bytes([7]) * 32 + lengthy(b"plant/*") + lengthy(b"plant/7")
        none, first, second = little(0, 8), little(5, 8) + little(3, 8), little(4, 8) + little(1, 8)
        cursors = none + several(source + b"\1" + none + none + several(first))
        left = none + several(source + b"\0" + little(6, 8) + none + several(first, second))
        dated = little(NOW - 60_000_000, 8)
        timers = several(lengthy(b"report") + little(NOW, 8)) + dated
        outbox = several(
            little(7, 8) + lengthy(b"total") + lengthy(b"3"), little(9, 8) + lengthy(b"total") + lengthy(b"")
        )
        aside = several(
            b"\0" + source + little(5, 8) + little(2, 8) + lengthy(b"not a number"),
            b"\1" + lengthy(b"tidy") + little(5, 8) + lengthy(b""),
            b"\2" + little(4, 8) + lengthy(b"took more than 5 s"),
        )
        nothing = several()
        made = {"counted": image(1, 0, cursors, nothing, nothing, nothing)}
        made |= {"everything": image(2, 9, left, timers, outbox, aside)}
        self.same("Images", made)

    def test_the_table_of_frames_is_complete(self):
        table = re.findall(r"\| 0x(..) \| ([A-Z_]+)", (PAGES / "README.md").read_text())
        known = {kind: name for kind, (name, _) in frames.LAYOUTS.items()} | {2: "ACK", 3: "ACK"}
        self.assertEqual({int(kind, 16): name for kind, name in table}, known)


if __name__ == "__main__":
    unittest.main()
