/**
 * `carillon/shared`: one node per process, for frameworks that evaluate a module several times. Next.js does
 * so for each bundle, and development servers do so after each edit.
 *
 * Nothing starts on import, because a build also imports the application's modules.
 */

import '../../check-node.ts'
import { createNode } from '../../api/create-node.ts'
import { checkHandlers } from '../../api/node-options.ts'
import { type CreateNodeOptions, checkNodeShape } from '../../api/options.ts'
import type { Handlers, Node, NoHandlers } from '../../api/types.ts'

interface SharedNodeState {
  readonly node: Promise<Node<Handlers>>
  /** The node's options as JSON, without the handlers. */
  readonly settings: string
}

/** A global symbol, so that all loaded copies of the package share the same node. */
const SHARED_NODE_KEY = Symbol.for('carillon.node')
const global = globalThis as { [SHARED_NODE_KEY]?: SharedNodeState | undefined }

const OPTIONS_IGNORED_WARNING =
  'sharedNode() was called with different options than the running node. The handlers were updated. Restart the process to apply the other options.'

/**
 * Returns a getter for a process-wide node, for frameworks with hot reloading such as Next.js and SvelteKit.
 * The node starts when the getter is first called. If the start fails, the next call tries again. A closed
 * node is not restarted.
 *
 * After a hot reload, the getter registers the new handlers on the running node. Changes to other options
 * require a process restart.
 * @example
 * ```ts
 * const getNode = sharedNode({ dataDir: './data', handlers })
 *
 * // Inside a route or an action:
 * const node = await getNode()
 * ```
 */
export function sharedNode<const H extends Handlers = NoHandlers>(
  options: CreateNodeOptions<H> = {},
): () => Promise<Node<H>> {
  let own: Promise<Node<Handlers>> | undefined
  // Register the handlers only once, so that a stale copy of the module cannot restore its old handlers.
  return () => {
    own ??= startOrUpdateNode(options).catch(error => {
      own = undefined
      throw error
    })
    return own as unknown as Promise<Node<H>>
  }
}

async function startOrUpdateNode(options: CreateNodeOptions<Handlers>): Promise<Node<Handlers>> {
  checkNodeShape(options)
  checkHandlers(options.handlers)
  const settings = JSON.stringify({ ...options, handlers: undefined })
  const started = global[SHARED_NODE_KEY]
  if (started === undefined) {
    const node = createNode<Handlers>(options).catch(error => {
      global[SHARED_NODE_KEY] = undefined
      throw error
    })
    global[SHARED_NODE_KEY] = { node, settings }
    return node
  }
  const node = await started.node
  const { handlers = {}, log = line => console.error(`carillon: ${line}`) } = options
  await Promise.all(Object.entries(handlers).map(([name, handler]) => node.handle(name, handler)))
  if (settings !== started.settings && log !== false) log(OPTIONS_IGNORED_WARNING)
  return node
}
