/** Decodes the replies that servers and sentinels have in common. */

/** Converts a flat RESP2 list of names and values, or a RESP3 map, to a Map. */
export function replyToMap(response: unknown): ReadonlyMap<string, string> {
  if (response instanceof Map)
    return new Map([...response].map(([name, value]) => [String(name), String(value)]))
  const list = Array.isArray(response) ? response : Object.entries(response as object).flat()
  return new Map(
    list.flatMap((name, i) => (i % 2 === 0 ? [[String(name), String(list[i + 1])] as const] : [])),
  )
}
