/**
 * Runs concurrent attempts on separate connections. Some roll back or lose their connection, and are retried until they
 * succeed. The tests then check the tables.
 */

import { latest, once, type Transaction } from '../../../src/integrations/guard/index.ts'
import { fenceText } from './model.ts'

export interface Session {
  readonly connection: Transaction
  query(text: string): Promise<unknown>
  /** Destroys the connection without notifying the server, as a crashing process does. */
  drop(): void
  close(): Promise<void>
}

export type Connect = () => Promise<Session>

export const EFFECTS = 'create table effects (n integer not null, run varchar(100) not null)'

/** Starts all attempts of a run concurrently, numbered by `n`. Dropped and rolled-back attempts are retried. */
export async function raceOnce(
  connect: Connect,
  begin: string,
  run: string,
  attempts: number,
): Promise<void> {
  await Promise.all(
    Array.from({ length: attempts }, (_, n) =>
      untilAnswered(connect, async (session, tries) => {
        await session.query(begin)
        if (await once(session.connection, { idempotencyKey: run }))
          await session.query(`insert into effects (n, run) values (${n}, '${run}')`)
        if (tries === 1 && n % 4 === 1) return await session.query('rollback').then(() => false)
        if (tries === 1 && n % 4 === 2) throw new Error('the process dies')
        await session.query('commit')
        return true
      }),
    ),
  )
}

export const WRITES =
  'create table writes (n integer not null, task varchar(100) not null, place integer not null)'

/** Each attempt writes its number and the count of earlier writes. Later writes must have greater numbers. */
export async function raceLatest(
  connect: Connect,
  begin: string,
  task: string,
  attempts: number,
): Promise<void> {
  await Promise.all(
    Array.from({ length: attempts }, (_, n) =>
      untilAnswered(connect, async (session, tries) => {
        await session.query(begin)
        // The first attempts use legacy numeric fences.
        const fence = n < 3 ? n : fenceText(1 + Math.floor(n / 5), n)
        if (await latest(session.connection, { taskId: task, fence }))
          await session.query(
            `insert into writes (n, task, place) select ${n}, '${task}', count(*) from writes where task = '${task}'`,
          )
        if (tries === 1 && n % 4 === 2) throw new Error('the process dies')
        await session.query('commit')
        return true
      }),
    ),
  )
}

/** Retries an attempt after any failure, as a scheduler does. */
async function untilAnswered(
  connect: Connect,
  attempt: (session: Session, tries: number) => Promise<boolean>,
): Promise<void> {
  for (let tries = 1; tries <= 50; tries++) {
    const session = await connect()
    try {
      const isDone = await attempt(session, tries)
      await session.close()
      if (isDone) return
    } catch {
      session.drop()
    }
  }
  throw new Error('no answer after 50 attempts')
}
