/** Turns external bytes into text. A byte order mark selects UTF-16, which PowerShell and Excel write. */

import { getBOMEncoding, legacyHookDecode } from '@exodus/bytes/encoding-lite.js'
import { CarillonError } from '../errors.ts'

/**
 * The WHATWG `decode` algorithm, which replaces invalid bytes with U+FFFD. Use it for files in which those bytes may be
 * part of a comment, and reject each other line that contains U+FFFD.
 */
export function decodeLeniently(bytes: Uint8Array): string {
  return legacyHookDecode(bytes)
}

/** Like {@link textOfBytes}, but honours a byte order mark. */
export function textOfFile(bytes: Uint8Array, what: string): string {
  return textOfBytes(bytes, what, getBOMEncoding(bytes) ?? 'utf-8')
}

/**
 * Returns the text without a byte order mark. Throws INVALID for invalid bytes, because replacing them would change a name
 * or a path. `what` names the input in the error, as in 'the body'.
 */
export function textOfBytes(bytes: Uint8Array, what: string, encoding = 'utf-8'): string {
  let text: string
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    const [valid = ''] = new TextDecoder(encoding).decode(bytes).split('\ufffd', 1)
    throw encodingError(what, `line ${valid.split('\n').length} has an invalid byte`)
  }
  if (text.slice(0, 2).includes('\0'))
    throw encodingError(what, 'it has NUL characters, like UTF-16 without a byte order mark')
  return text
}

function encodingError(what: string, why: string): CarillonError {
  return new CarillonError('INVALID', `${what} is not UTF-8 (${why}). Save or send it as UTF-8.`, {
    field: what,
  })
}
