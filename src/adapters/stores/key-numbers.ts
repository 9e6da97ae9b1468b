/** Converts between keys and numbers of the same order, to bisect a key range. */

/** The length of the resulting keys. It must reach past the prefix that many keys share. */
const BOUND_BYTES = 32

export function numberOfKey(key: Uint8Array): bigint {
  return BigInt(`0x${Buffer.concat([key], BOUND_BYTES).toString('hex')}`)
}

export function keyOfNumber(number: bigint): Uint8Array {
  return Buffer.from(number.toString(16).padStart(2 * BOUND_BYTES, '0'), 'hex')
}
