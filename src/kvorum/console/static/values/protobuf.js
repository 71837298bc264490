// Reads the wire format of protobuf, without a schema.

/** The bytes are not a message, or not the expected one. */
export class WireError extends Error {}

/**
 * Yield the number and the content of each field: bytes, or a BigInt for a number. Throws a WireError.
 * `isCut` accepts the beginning of a message, and yields the beginning of its last field.
 */
export function* wireFields(bytes, isCut = false) {
  let at = 0;
  const take = (size) => {
    if (size < 0 || (at + size > bytes.length && !isCut)) throw new WireError();
    return bytes.slice(at, (at += size));
  };
  const varint = () => {
    for (let value = 0n, shift = 0n; shift < 70n && at < bytes.length; shift += 7n) {
      const byte = bytes.charCodeAt(at++);
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asIntN(64, value);
    }
    throw new WireError();
  };
  const fixed = (size) =>
    [...take(size)].reduceRight((value, byte) => (value << 8n) | BigInt(byte.charCodeAt(0)), 0n);
  const readers = { 0: varint, 1: () => fixed(8), 2: () => take(Number(varint())), 5: () => fixed(4) };
  while (at < bytes.length) {
    const tag = Number(varint());
    if (tag < 8 || tag >= 2 ** 32 || !readers[tag & 7]) throw new WireError();
    yield [tag >>> 3, readers[tag & 7]()];
  }
}

/** Return the result of `read`, or null after a WireError. */
export function unlessInvalid(read) {
  try {
    return read();
  } catch (error) {
    if (error instanceof WireError) return null;
    throw error;
  }
}
