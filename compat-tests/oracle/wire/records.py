"""Encodes and decodes record batches (magic 2), and messages of the older formats. Every header field can be changed."""

import gzip
import struct
import zlib

import crc32c

from wire.codec import Undecodable

HEADER = struct.Struct(">qiibIhiqqqhii")  # up to the number of records
NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)


def varint(value):
    """Zigzag, up to 64 bits."""
    value = (value << 1) ^ (value >> 63)
    out = bytearray()
    while value > 0x7F or value < 0:
        value &= 0xFFFFFFFFFFFFFFFF
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def blob(data):
    return varint(-1) if data is None else varint(len(data)) + data


def record(offset_delta, timestamp_delta=0, key=None, value=b"v", headers=()):
    body = b"\x00" + varint(timestamp_delta) + varint(offset_delta) + blob(key) + blob(value) + varint(len(headers))
    for name, content in headers:
        body += varint(len(name)) + name + blob(content)
    return varint(len(body)) + body


def compress(codec, data):
    if codec == GZIP:
        return gzip.compress(data, mtime=0)
    if codec == SNAPPY:
        import cramjam

        return bytes(cramjam.snappy.compress_raw(data))
    if codec == LZ4:
        import lz4.frame

        return lz4.frame.compress(data)
    if codec == ZSTD:
        import zstandard

        return zstandard.compress(data)
    return data


def decompress(codec, data):
    if codec == GZIP:
        return gzip.decompress(data)
    if codec == SNAPPY:
        import cramjam

        if not data.startswith(b"\x82SNAPPY\x00"):
            return bytes(cramjam.snappy.decompress_raw(data))
        out, at = b"", 16
        while at < len(data):
            size = struct.unpack_from(">i", data, at)[0]
            out += bytes(cramjam.snappy.decompress_raw(data[at + 4:at + 4 + size]))
            at += 4 + size
        return out
    if codec == LZ4:
        import lz4.frame

        return lz4.frame.decompress(data)
    if codec == ZSTD:
        import zstandard

        return zstandard.ZstdDecompressor().decompressobj().decompress(data)
    return data


def batch(values=(b"v",), *, base_offset=0, epoch=-1, magic=2, attributes=0, codec=NONE, base_timestamp=1_700_000_000_000, timestamps=None, max_timestamp=None,
          producer_id=-1, producer_epoch=-1, base_sequence=-1, keys=None, headers=(), last_offset_delta=None, count=None, crc=None, records=None, length=None):
    """One batch with `values`. The other arguments replace correct values: crc, count, length, last_offset_delta, records (as raw bytes)."""
    timestamps = timestamps or [base_timestamp + i for i in range(len(values))]
    keys = keys or [None] * len(values)
    if records is None:
        records = b"".join(record(i, t - base_timestamp, k, v, headers) for i, (v, t, k) in enumerate(zip(values, timestamps, keys, strict=True)))
    records = compress(codec, records)
    last = len(values) - 1 if last_offset_delta is None else last_offset_delta
    top = max(timestamps, default=base_timestamp) if max_timestamp is None else max_timestamp
    tail = struct.pack(">hiqqqhii", attributes | codec, last, base_timestamp, top, producer_id, producer_epoch, base_sequence, len(values) if count is None else count) + records
    crc = crc32c.crc32c(tail) if crc is None else crc
    return struct.pack(">qiibI", base_offset, len(tail) + 9 if length is None else length, epoch, magic, crc) + tail


def old_message(magic, value=b"v", key=None, *, offset=0, timestamp=1_700_000_000_000, attributes=0):
    """One message in a format from before Kafka 0.11. Brokers refuse it in Produce v3 and later."""
    stamp = struct.pack(">q", timestamp) if magic == 1 else b""
    parts = (struct.pack(">i", -1) if part is None else struct.pack(">i", len(part)) + part for part in (key, value))
    body = bytes([magic, attributes]) + stamp + b"".join(parts)
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


def old_wrapper(magic, codec, messages):
    packed = compress(codec, messages)
    if (magic, codec) == (0, LZ4):
        # In this format the checksum of lz4's header is wrong (KIP-57). The header has the content's size.
        packed = packed[:14] + bytes([packed[14] ^ 1]) + packed[15:]
    return old_message(magic, packed, attributes=codec)


def decode_old(data):
    """As decode(), for messages of the formats 0 and 1."""
    out, reader = [], Reader(data)
    while len(data) - reader.at >= 12:
        offset, length = reader.number(8), reader.number(4)
        if reader.at + length > len(data):
            break
        fields = Reader(reader.take(length))
        is_right = int.from_bytes(fields.take(4), "big") == zlib.crc32(fields.data[4:])
        magic, attributes = fields.take(2)
        message = {"Offset": offset, "CrcIsRight": is_right, "Magic": magic, "Attributes": attributes, "Timestamp": fields.number(8) if magic else None}
        key, value = (None if (size := fields.number(4)) < 0 else fields.take(size) for _ in range(2))
        codec = attributes & 7
        if codec == LZ4:
            message["Lz4Header"] = value[:7]
            value = value[:6] + b"\x82" + value[7:]  # the correct checksum for independent blocks of 64 KiB
        out.append({**message, "Key": key, "Value": decode_old(decompress(codec, value)) if codec else value})
    return out


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, count):
        if count < 0 or self.at + count > len(self.data):
            raise Undecodable(f"record: {count} bytes wanted at {self.at} of {len(self.data)}")
        self.at += count
        return self.data[self.at - count:self.at]

    def number(self, size):
        return int.from_bytes(self.take(size), "big", signed=True)

    def varint(self):
        value, shift = 0, 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return (value >> 1) ^ -(value & 1)

    def blob(self):
        size = self.varint()
        return None if size < 0 else bytes(self.take(size)).hex()


def read_records(data, count):
    reader, out = Reader(data), []
    for _ in range(count):
        reader.varint()
        attributes, stamp, offset = reader.take(1)[0], reader.varint(), reader.varint()
        key, value = reader.blob(), reader.blob()
        headers = [(bytes(reader.take(reader.varint())).decode(), reader.blob()) for _ in range(reader.varint())]
        out.append({"Attributes": attributes, "TimestampDelta": stamp, "OffsetDelta": offset, "Key": key, "Value": value, "Headers": headers})
    if reader.at != len(data):
        raise Undecodable(f"{len(data) - reader.at} bytes after the last record")
    return out


def decode(data, opened=False):
    """The batches in `data` as dictionaries. Leaves out an incomplete last batch, as clients do: a fetch may end in the middle of one. With `opened`, also
    reads compressed records, and leaves out their compressed length, which depends on the library."""
    if data[16:17] in (b"\x00", b"\x01"):
        return decode_old(data)
    out, at = [], 0
    while len(data) - at >= HEADER.size:
        base, length, epoch, magic, crc, attributes, last, first_stamp, max_stamp, pid, pepoch, sequence, count = HEADER.unpack_from(data, at)
        end = at + 12 + length
        if end > len(data):
            break
        body = data[at + HEADER.size:end]
        batch = {"BaseOffset": base, "PartitionLeaderEpoch": epoch, "Magic": magic, "CrcIsRight": crc32c.crc32c(data[at + 21:end]) == crc, "Attributes": attributes,
                "LastOffsetDelta": last, "BaseTimestamp": first_stamp, "MaxTimestamp": max_stamp, "ProducerId": pid, "ProducerEpoch": pepoch, "BaseSequence": sequence,
                "Count": count, "BatchLength": length}
        codec = attributes & 7
        batch["Records"] = read_records(decompress(codec, body), count) if codec == NONE or opened else body.hex()
        if codec != NONE and opened:
            del batch["BatchLength"]
        out.append(batch)
        at = end
    return out
