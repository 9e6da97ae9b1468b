/** A handler file that calls `withLimit()` through its own client, because a worker has no node. */

import { createClient, type Run } from '../../src/index.ts'

export default async (run: Run<Parameters<typeof createClient>[0]>): Promise<string> => {
  await using client = await createClient(run.payload)
  return await client.withLimit('db', () => 'called', { signal: AbortSignal.timeout(10_000) })
}
