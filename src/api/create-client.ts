/**
 * The public `createClient()` function. Its signature avoids LocalClient, to keep that class out of the published
 * types.
 */

import { auditOwnCalls } from './audit/audit-own-calls.ts'
import { LocalClient, openClient } from './local-client.ts'
import { substituteFor } from './node-substitute.ts'
import type { CreateClientOptions } from './options/options.ts'
import type { Client, DeferredIf, Handlers, NoHandlers } from './types.ts'

/** Connects a client with `defer: true`. Its `schedule()` and `cancel()` calls can report `'deferred'`. */
export function createClient<const H extends Handlers = NoHandlers>(
  options: CreateClientOptions<H> & { readonly defer: true },
): Promise<Client<H, 'deferred'>>
/**
 * Connects to a mesh (a cluster of nodes) as a client. A client can schedule tasks, query them and run
 * handlers, but stores no tasks and opens no port. With `join`, resolves when a node has accepted the connection.
 * With `store`, resolves even if no node is running.
 * @throws `INVALID` if an option is invalid.
 * @throws `NOT_CONNECTED` if no node responds within `waitMs`, or `ABORTED` if `signal` aborts first.
 * @throws `SECRET_DIFFERS`, `OTHER_MESH`, `OTHER_VERSION` or `TOKEN_REFUSED` if the nodes reject the client.
 * @throws `STORE_UNREACHABLE`, `STORE_ENCRYPTED` or `CONFLICT` if the database in `store` cannot be used.
 * @example
 * ```ts
 * const client = await createClient({
 *   join: ['10.0.0.1:7400', '10.0.0.2:7400'],
 *   mesh: { secret: process.env.CARILLON_SECRET },
 * })
 * await client.schedule({ name: 'report' })
 * await client.close()
 * ```
 */
export function createClient<
  const H extends Handlers = NoHandlers,
  Defer extends boolean | undefined = boolean | undefined,
>(options: CreateClientOptions<H> & { readonly defer?: Defer }): Promise<Client<H, DeferredIf<Defer>>>
export async function createClient<H extends Handlers>(
  options: CreateClientOptions<H>,
): Promise<Client<H, 'deferred'>> {
  return (substituteFor(options) ?? auditOwnCalls(await openClient(options, LocalClient))) as Client<H>
}
