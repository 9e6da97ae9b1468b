/** Implements `RemoteNode` for `--join` and `--store`, using an in-process mesh client instead of a node's HTTP API. */

import type { RetryChange } from '../api/contracts/common-calls.ts'
import { LocalClient, openClient } from '../api/local-client.ts'
import { TOKEN_PREFIX } from '../api/options/mesh-options.ts'
import { AccessKeys } from '../api/settings/access-keys.ts'
import { CarillonError } from '../errors.ts'
import { audited } from '../http/audited.ts'
import { errorBody } from '../http/error-responses.ts'
import * as failures from '../http/failures.ts'
import * as retries from '../http/retry-failures.ts'
import { waitForResult } from '../http/routes/runs.ts'
import type { Failures } from '../model/task/failures/failure-groups.ts'
import type { TaskOptions } from '../model/task/options/options.ts'
import { paginate } from '../model/task/options/run-filter.ts'
import type { RunView } from '../model/task/views.ts'
import { usageError } from './arguments.ts'
import type { MeshJoinOptions, RemoteNode, RemoteScheduleResult } from './remote.ts'

const WITHOUT_JOIN_HINT = "Run the command on that node's machine, without --join or --store."

export class MeshClient extends LocalClient implements RemoteNode {
  readonly keys = new AccessKeys(this.settings, Date.now)
  readonly #closing = new AbortController()
  readonly #audited: MeshClient

  constructor(...args: ConstructorParameters<typeof LocalClient>) {
    super(...args)
    // The mesh secret identifies nobody, so changes are recorded under the local user name.
    const caller = `join:${process.env.USER ?? process.env.USERNAME ?? 'unknown'}`
    this.#audited = audited(this, caller)
    this.bulk.caller = caller
  }

  /**
   * Rejects with the same errors as `createClient()`. With a join token the secret is ignored, because it may be set in
   * the environment for other commands.
   */
  static async join({ join = [], store, mesh: { secret, ...mesh } }: MeshJoinOptions): Promise<MeshClient> {
    if (store !== undefined) return (await openClient({ store, mesh }, MeshClient)).#audited
    const isToken = join.some(each => each.startsWith(TOKEN_PREFIX))
    if (secret === undefined && !isToken)
      throw usageError(
        "--join needs the mesh secret. Set CARILLON_SECRET to the contents of the file MESH_SECRET in a member's data directory. Alternatively, pass --join a token from `carillon token`.",
      )
    const client = await openClient(
      { join, mesh: isToken || secret === undefined ? mesh : { ...mesh, secret } },
      MeshClient,
    )
    return client.#audited
  }

  override warn(line: string): void {
    process.stderr.write(`carillon: ${line}\n`)
  }

  async scheduleTasks(tasks: readonly object[], isManual = false): Promise<readonly RemoteScheduleResult[]> {
    const answers = await this.#audited.scheduleEach(
      tasks as readonly TaskOptions[],
      {},
      isManual ? 'cli' : undefined,
    )
    return answers.map(answer => (answer instanceof CarillonError ? errorBody(answer) : answer))
  }

  failures(filter: failures.FailureFilter = {}): Promise<Failures> {
    return failures.groupFailures(this, filter)
  }

  retryFailures(filter?: retries.RetryFilter, change?: RetryChange): AsyncGenerator<retries.Retried> {
    return paginate(after => retries.retryFailures(this.#audited, { ...filter, after }, change))
  }

  endWithin(id: string, waitMs: number): Promise<RunView | null> {
    return waitForResult(this, id, waitMs, this.#closing.signal)
  }

  override async recover(): Promise<never> {
    throw usageError(`recover applies to one specific node. ${WITHOUT_JOIN_HINT}`)
  }

  override async drain(): Promise<never> {
    throw usageError(`drain applies to one specific node. ${WITHOUT_JOIN_HINT}`)
  }

  override close(): Promise<void> {
    this.#closing.abort()
    return super.close({ graceMs: 0 })
  }
}
