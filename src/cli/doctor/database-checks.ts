/** Checks the settings of the database that `--store` names. */

import { type Finding, unknown } from './finding.ts'

/** Omits a database that is unreachable, which the check of the running node reports. */
export async function checkDatabase(url: string | undefined): Promise<Finding[]> {
  if (url === undefined || !/^rediss?[:+]/i.test(url)) return []
  const [{ Server }, { hiddenSyncWarning }] = await Promise.all([
    import('../../adapters/stores/databases/redis/server.ts'),
    import('../../adapters/stores/databases/redis/server-checks.ts'),
  ])
  const server = await Server.connect(url).catch(() => undefined)
  const warning = server && (await hiddenSyncWarning(server).catch(() => undefined))
  server?.close()
  return warning === undefined ? [] : [unknown('data', warning, 'Ask the operator of the server.')]
}
