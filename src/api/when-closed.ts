/** Lets library code follow a node's end. Reading `closed` would mean that the application handles a failure (exit-code.ts). */

export function whenClosed<T extends { readonly closed?: Promise<void> }>(node: T): T['closed'] {
  return ('ended' in node ? node.ended : node.closed) as T['closed']
}
