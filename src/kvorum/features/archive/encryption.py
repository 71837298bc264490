"""Encryption of the archive's files in the age format (age-encryption.org/v1), by pyrage.

A *recipient* is a public key, which members encrypt for. An *identity* is the secret key that belongs to it,
and only the tools get one. No error repeats a text that was given as a key, because it may be a secret one.
"""

import io
import json
import re
from collections.abc import Sequence
from types import ModuleType
from typing import Final, final

from kvorum.features.archive.errors import ArchiveError, DamagedError, EncryptedError

_SECRET_KEY: Final = re.compile(r"AGE-SECRET-KEY-1\w*", re.IGNORECASE)
_ANY_SECRET: Final = re.compile(r"AGE-SECRET-KEY-|AGE-PLUGIN-|PRIVATE KEY", re.IGNORECASE)
_IDENTITY_FILE_BYTES: Final = 1024 * 1024
"""No more than this is read, in case the path is that of a backup or a device."""


def _pyrage() -> ModuleType:
    try:
        import pyrage  # noqa: PLC0415
    except ImportError:
        raise ArchiveError("encryption needs the extra age: pip install '.[age]' in a clone") from None
    module: ModuleType = pyrage
    return module


@final
class _Interruptible(io.BytesIO):
    """pyrage holds the GIL, for about 25 ms with a file of 8 MiB. A method in Python lets the loop run."""

    def read(self, size: int | None = -1, /) -> bytes:
        return super().read(size)


@final
class Recipients:
    """The public keys of ``--archive-recipient``. Each of their identities can decrypt a file alone."""

    def __init__(self, texts: Sequence[str]) -> None:
        """Parse keys that are separated by commas or spaces. Raises ArchiveError."""
        text = " ".join(texts)
        if _ANY_SECRET.search(text):
            raise ArchiveError(
                "this is a secret key, which members must not have; give the public key that"
                " `age-keygen -y FILE` prints"
            )
        self._age: Final = _pyrage()
        self._keys: Final = []
        for number, word in enumerate(text.replace(",", " ").split() or [""], 1):
            try:
                self._keys.append(self._age.x25519.Recipient.from_str(word))
            except self._age.RecipientError:
                raise ArchiveError(
                    f"key {number} is not an X25519 public key of age, which begins with age1 and has 62"
                    " characters; file names, SSH keys, post-quantum keys and plugins are not supported"
                ) from None
        self.public_keys: Final = sorted(set(map(str, self._keys)))

    def encrypt(self, data: bytes) -> bytes:
        encrypted = io.BytesIO()
        self._age.encrypt_io(_Interruptible(data), encrypted, self._keys)
        return encrypted.getvalue()


@final
class Identities:
    """The secret keys in the files of ``--archive-identity``. There may be no files."""

    def __init__(self, paths: Sequence[str] = ()) -> None:
        """Read each file once, so that it may be a pipe. Raises ArchiveError."""
        self._keys: Final[dict[str, object]] = {}
        for path in paths:
            for text in _secret_keys_in(path):
                age = _pyrage()
                try:
                    key = age.x25519.Identity.from_str(text)
                except age.IdentityError:
                    raise ArchiveError(
                        f"a secret key in {path} is incomplete or has a typing error"
                    ) from None
                self._keys[str(key.to_public())] = key

    def can_decrypt(self, public_keys: Sequence[str]) -> bool:
        """Return whether one of the secret keys belongs to one of these public keys."""
        return any(each in self._keys for each in public_keys)

    def decrypt(self, name: str, public_keys: Sequence[str], encrypted: bytes) -> bytes:
        """Return the data of an age file for these public keys. Raises EncryptedError and DamagedError."""
        keys = [self._keys[each] for each in public_keys if each in self._keys]
        if not keys:
            advice = (
                f"--archive-identity has only the secret key of {' and '.join(self._keys)}"
                if self._keys
                else "give the file with the secret key as --archive-identity"
            )
            raise EncryptedError(
                f"the archive has files that are encrypted for {' or '.join(public_keys)}: {advice}"
            )
        age = _pyrage()
        try:
            data: bytes = age.decrypt(encrypted, keys)
        except age.DecryptError:
            raise DamagedError(name, "is damaged: the right key does not decrypt it") from None
        return data


def _secret_keys_in(path: str) -> list[str]:
    """Return the keys in a file of ``age-keygen``, also after an editor or a shell of Windows saved it."""
    if _ANY_SECRET.search(path):
        raise ArchiveError("--archive-identity takes the name of a file, and not the key itself")
    try:
        with open(path, "rb") as file:
            data = file.read(_IDENTITY_FILE_BYTES)
    except OSError as error:
        raise ArchiveError(f"cannot read --archive-identity {path}: {str(error.strerror).lower()}") from None
    text = data.decode(json.detect_encoding(data), "replace")
    if text.lstrip().startswith(("age-encryption.org/", "-----BEGIN AGE ENCRYPTED")):
        raise ArchiveError(f"{path} is encrypted itself: use --archive-identity <(age --decrypt FILE)")
    keys = [key for line in text.splitlines() for key in _SECRET_KEY.findall(line.partition("#")[0])]
    if not keys:
        raise ArchiveError(
            f"{path} has no line that begins with AGE-SECRET-KEY-1; a public key cannot decrypt, and SSH"
            " keys, post-quantum keys and plugins are not supported"
        )
    return keys
