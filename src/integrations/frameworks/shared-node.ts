/**
 * `carillon/shared`: one node per process, for frameworks that evaluate a module several times. Next.js does
 * so for each bundle, and development servers do so after each edit.
 *
 * Nothing starts on import, because a build also imports the application's modules.
 */

import '../../check-node.ts'
import { createNode } from '../../api/create-node.ts'
import { checkHandlers } from '../../api/options/node-options.ts'
import { type CreateNodeOptions, checkNodeShape } from '../../api/options/options.ts'
import type { Handlers, Node, NoHandlers } from '../../api/types.ts'
import { whenClosed } from '../../api/when-closed.ts'

interface SharedNodeState {
  node: Promise<Node<Handlers>>
  /** Whether the node has failed, so that the next call must start another. */
  hasFailed: boolean
  /** The node's options, with the newest handlers. */
  options: CreateNodeOptions<Handlers>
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
 * The node starts when the getter is first called. If the start fails or the node later fails, the next call
 * starts a new node. A node that you have closed is not restarted.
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
  let own: Promise<SharedNodeState> | undefined
  // Register the handlers only once, so that a stale copy of the module cannot restore its old handlers.
  return () => {
    own ??= startOrUpdateNode(options).catch(error => {
      own = undefined
      throw error
    })
    return own.then(currentNode) as unknown as Promise<Node<H>>
  }
}

async function startOrUpdateNode(options: CreateNodeOptions<Handlers>): Promise<SharedNodeState> {
  checkNodeShape(options)
  checkHandlers(options.handlers)
  const settings = JSON.stringify({ ...options, handlers: undefined })
  const started = global[SHARED_NODE_KEY]
  if (started === undefined) {
    const node = createNode<Handlers>(options).catch(error => {
      global[SHARED_NODE_KEY] = undefined
      throw error
    })
    const state = { node, settings, options, hasFailed: false }
    global[SHARED_NODE_KEY] = state
    watchForFailure(state)
    await node
    return state
  }
  const node = await currentNode(started)
  const { handlers = {}, log = line => console.error(`carillon: ${line}`) } = options
  await Promise.all(Object.entries(handlers).map(([name, handler]) => node.handle(name, handler)))
  started.options = { ...started.options, handlers: { ...started.options.handlers, ...handlers } }
  if (settings !== started.settings && log !== false) log(OPTIONS_IGNORED_WARNING)
  return started
}

function currentNode(state: SharedNodeState): Promise<Node<Handlers>> {
  if (!state.hasFailed) return state.node
  state.hasFailed = false
  // The failed node must release its storage and ports first.
  const released = state.node.then(node => node.close({ graceMs: 0 })).catch(() => undefined)
  state.node = released.then(() => createNode<Handlers>(state.options))
  watchForFailure(state)
  return state.node
}

function watchForFailure(state: SharedNodeState): void {
  state.node.then(whenClosed).catch(() => {
    state.hasFailed = true
  })
}
