/** Removes undefined properties, so that they neither override defaults nor count as given options. */

export function omitUndefined<T extends object>(fields: T): T {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as T
}
