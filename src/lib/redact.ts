/** Removes credentials from text that goes into errors, logs and alerts. Redact before shortening: a truncated URL is not recognised. */

const MASK = '***'

/** The first group of each pattern is kept. Placeholders in advice, such as `user:password@` or `token=$TOKEN`, do not match. */
const CREDENTIALS: readonly RegExp[] = [
  // A password may contain an unescaped / or @, so it extends to the last @. A port is not a password.
  /(:\/\/[^\s:/[]{0,200}:)(?!password@|\$\{?[A-Z_]+\}?@|\d{1,5}[/?"',])\S{1,2000}(?=@)/g,
  /((?:password|passwd|secret|token|api[_-]?key)=)(?![$*…])[^\s&'"`]+/gi,
  /(authorization: (?:bearer|basic) )[\w.~+/=-]{8,}/gi,
  // Access keys and join tokens.
  /\b(crk_|crl1\.)[\w.-]{16,}/g,
  /(-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----)[^-]+/g,
]

export function redact(text: string): string {
  return CREDENTIALS.reduce((rest, pattern) => rest.replace(pattern, `$1${MASK}`), text)
}

/** Keeps only the scheme and host of a URL, even of a malformed one. The path of a webhook is a secret too. */
export function redactUrl(url: string): string {
  const scheme = /^\s*[a-z][a-z\d+.-]*:?\/\//i.exec(url)?.[0] ?? ''
  const at = url.lastIndexOf('@')
  const host = url.slice(at < 0 ? scheme.length : at).replace(/([/?#]).+/s, '$1…')
  return `${scheme}${at < 0 ? '' : MASK}${host}`
}

/** A replacer for `JSON.stringify` that redacts strings, and masks fields with the name of a credential. */
export function redactField(name: string, value: unknown): unknown {
  if (value !== undefined && /(?:password|secrets?|token|authorization|encryption)$/i.test(name)) return MASK
  if (typeof value !== 'string') return value
  return name === 'url' ? redactUrl(value) : redact(value)
}
