"""The content of test files. It follows from a seed, so that nobody has to keep a file to compare it."""

import hashlib
import io

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes


def generate(seed, length, start=0):
    """Returns `length` bytes from position `start`. A key stream of AES never repeats, so a misplaced part is wrong, too."""
    block, skipped = divmod(start, 16)
    cipher = Cipher(algorithms.AES(hashlib.sha256(seed.encode()).digest()[:16]), modes.CTR(block.to_bytes(16, "big")))
    return cipher.encryptor().update(bytes(skipped + length))[skipped:]


def find_difference(seed, size, chunks):
    """Returns the position of the first wrong, missing or surplus byte of a download, or None."""
    position = 0
    for chunk in chunks:
        expected = generate(seed, min(len(chunk), size - position), position)
        if chunk != expected:
            return position + next((at for at, byte in enumerate(expected) if chunk[at] != byte), len(expected))
        position += len(chunk)
    return None if position == size else position


class Stream(io.RawIOBase):
    """The content as a file, for an upload that does not fit into memory."""

    def __init__(self, seed, size):
        self.seed = seed
        self.size = size
        self.position = 0

    def readable(self):
        return True

    def read(self, size=-1):
        left = self.size - self.position
        data = generate(self.seed, left if size < 0 else min(size, left), self.position)
        self.position += len(data)
        return data
