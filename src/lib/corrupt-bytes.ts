/** This error is separate from bytes.ts, which needs `Buffer` and therefore cannot load in a browser. */

/** Thrown when bytes cannot be decoded. */
export class CorruptBytes extends Error {
  override readonly name = 'CorruptBytes'
}
