/** Fast compression for bytes that are replicated and then soon dropped. The output depends only on the input. */

import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib'

const FASTEST_BROTLI_OPTIONS = { params: { [constants.BROTLI_PARAM_QUALITY]: 0 } }

export function compress(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(brotliCompressSync(bytes, FASTEST_BROTLI_OPTIONS))
}

export function decompress(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(brotliDecompressSync(bytes))
}
