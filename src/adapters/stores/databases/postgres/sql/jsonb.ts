/** Prepares JSON for the type jsonb, which rejects the NUL character and unpaired surrogates. */

/** Matches an escaped backslash and a surrogate pair too, so that their parts are not mistaken for such a character. */
const ESCAPE = /\\(?:\\|ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|(u0000|ud[89a-f][\da-f]{2}))/gi

/** Replaces the rejected characters with U+FFFD. */
export function withoutRejectedEscapes(json: Uint8Array): Uint8Array {
  const bytes = Buffer.from(json.buffer, json.byteOffset, json.length)
  if (!bytes.includes('\\u')) return json
  return Buffer.from(bytes.toString().replace(ESCAPE, (match, rejected) => (rejected ? '\ufffd' : match)))
}
