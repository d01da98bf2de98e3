#!/usr/bin/env python3
"""Copies a backup without the private keys of its hub: strip_backup.py SOURCE TARGET. Works for the backups of each release."""

import hashlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

MAGIC_BYTES = len(b"ironhub backup 2\n")
# The field of a BackupEntry that has records.
RECORDS = 5
# The keys of shared files and of the authority for devices, in the system partition.
SECRETS = (b"\0\0\0\0\x08\x07", b"\0\0\0\0\x08\x1f")


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    end = next(index for index in range(at, len(data)) if data[index] < 0x80) + 1
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(data[at:end])), end


def write_varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + write_varint(value >> 7)


def read_fields(message: bytes) -> Iterator[tuple[int, bytes]]:
    """All fields must have a length."""
    at = 0
    while at < len(message):
        tag, at = read_varint(message, at)
        length, at = read_varint(message, at)
        yield tag >> 3, message[at : at + length]
        at += length


def write_field(number: int, content: bytes) -> bytes:
    return write_varint(number << 3 | 2) + write_varint(len(content)) + content


def strip_entry(entry: bytes) -> bytes:
    [(outer, wrapped)] = read_fields(entry)
    [(kind, content)] = read_fields(wrapped)
    if kind != RECORDS:
        return entry
    kept = [row for row in read_fields(content) if not next(read_fields(row[1]))[1].startswith(SECRETS)]
    return write_field(outer, write_field(kind, b"".join(write_field(*row) for row in kept)))


def strip(backup: bytes) -> bytes:
    stripped = checksum = backup[:MAGIC_BYTES]
    at = MAGIC_BYTES
    while at < len(backup):
        end = at + 4 + int.from_bytes(backup[at : at + 4], "big")
        entry = strip_entry(backup[at + 4 : end])
        checksum = hashlib.sha256(checksum + entry).digest()
        stripped += len(entry).to_bytes(4, "big") + entry + checksum
        at = end + len(checksum)
    if b"PRIVATE KEY" in stripped:
        sys.exit("the backup has a private key in another record")
    return stripped


if __name__ == "__main__":
    source, target = map(Path, sys.argv[1:])
    content = strip(subprocess.check_output(["lz4", "-dc"], input=source.read_bytes()))
    target.write_bytes(subprocess.check_output(["lz4", "-9", "-BD", "-c"], input=content))
