/**
 * The `namespace` parameter of a store URL, which keeps several meshes apart in one database.
 *
 * The parameter is not called `schema`, because applications share their URL with Prisma, whose URLs end in
 * `?schema=public`.
 */

import { CarillonError } from '../../../errors.ts'

/** A namespace needs no quoting in any database. Its length keeps Cassandra's table names within 48 characters. */
const NAMESPACE_PATTERN = /^[a-z\d_]{1,30}$/
/** Also matches the wrong case and a second question mark. Ignoring those mistakes would select another mesh's tasks. */
const PARAMETER_PATTERN = /[?&]namespace(?:=([^&]*)|(?=&|$))/gi

export interface NamespacedUrl {
  /** The URL without the parameter, which some drivers would reject. */
  readonly url: string
  readonly namespace: string | undefined
}

/** Throws INVALID if the namespace is malformed or repeated. */
export function splitNamespace(url: string): NamespacedUrl {
  const [match, repeated] = url.matchAll(PARAMETER_PATTERN)
  if (match === undefined) return { url, namespace: undefined }
  const [text, namespace = ''] = match
  if (repeated !== undefined || !isNamespace(namespace))
    throw new CarillonError(
      'INVALID',
      'store: the URL has an invalid namespace. Expected one namespace of 1 to 30 lowercase letters, digits or underscores, like ?namespace=staging.',
      { field: 'store' },
    )
  const before = url.slice(0, match.index)
  const after = url.slice(match.index + text.length)
  return { url: before + (before.includes('?') ? after : after.replace('&', '?')), namespace }
}

/** Returns '' for the default namespace, and undefined if the store is no database. */
export function namespaceOf(store: string | undefined): string | undefined {
  return store === undefined ? undefined : (splitNamespace(store).namespace ?? '')
}

export function isNamespace(text: string): boolean {
  return NAMESPACE_PATTERN.test(text)
}

/** Returns the name of the namespace's schema or collection, or the prefix of its tables. */
export function storageName(namespace: string | undefined): string {
  return namespace === undefined ? 'carillon' : `carillon_${namespace}`
}
