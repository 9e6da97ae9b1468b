/** createClient with its public types. The class LocalClient is not named here, as its declaration would become public. */

import { LocalClient, openClient } from './local-client.ts'
import { substituteFor } from './node-substitute.ts'
import type { CreateClientOptions } from './options.ts'
import type { Client, Handlers, NoHandlers } from './types.ts'

/**
 * Joins a mesh without keeping or owning any tasks: schedules, asks, and runs handlers. Resolves once a node has accepted
 * the client. Rejects with INVALID, NOT_CONNECTED (no node accepted it in time), ABORTED, or the reason why the nodes refuse
 * it: SECRET_DIFFERS, OTHER_MESH, OTHER_VERSION, TOKEN_REFUSED.
 */
export async function createClient<const H extends Handlers = NoHandlers>(
  options: CreateClientOptions<H>,
): Promise<Client<H>> {
  return (substituteFor(options) ?? (await openClient(options, LocalClient))) as Client<H>
}
