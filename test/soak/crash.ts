/**
 * Repeatedly kills a real process under load at random times, and restarts it on the same data directory. The process
 * logs acknowledgements and handler invocations to a file with write(), which survives the kill. The checker reads only
 * that log.
 *
 * With a database, the process must also survive each server fault in failing-database.ts. In addition, it is suspended
 * past its lease with a write in flight, and resumed after another process has taken its slot. It must then neither
 * change the store nor acknowledge a task that it received after it was cut off.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { databaseStore } from '../../src/adapters/stores/databases/kinds.ts'
import { DATABASES } from '../support/databases.ts'
import { failingDatabase, type Way } from './failing-database.ts'

export interface CrashOptions {
  readonly kills: number
  readonly seed: number
  /** A key of DATABASES. The default, `level`, uses a data directory. */
  readonly store?: string
  /** Number of database servers. Default: 1. */
  readonly servers?: 1 | 3
}

interface Holder {
  readonly name: string
  readonly process: ChildProcess
  readonly way: Way
}

const CHILD = fileURLToPath(new URL('./crash-child.ts', import.meta.url))
const READY_MS = 60_000
/** Includes the minute for which a run waits in quarantine after two kills. */
const DRAIN_MS = 180_000
const KILLED = 'the node'
const STALLED = 'a node that stood still'

/** Prints statistics and returns the failures. */
export async function crash({ kills, seed, store = 'level', servers = 1 }: CrashOptions): Promise<string[]> {
  console.log(
    `crash: ${kills} kills over ${store}${servers === 1 ? '' : `, ${servers} servers`}, seed ${seed}`,
  )
  const random = new SeededRandom(seed)
  const dir = mkdtempSync(join(tmpdir(), 'carillon-crash-'))
  const story = join(dir, 'story')
  const kind = DATABASES[store]
  const database = kind === undefined ? undefined : await failingDatabase(kind, servers)
  const turns = database === undefined ? [KILLED] : [...Object.keys(database.faults), KILLED, STALLED]
  const startMs: number[] = []
  const from = performance.now()
  const processes: ChildProcess[] = []
  const start = async (mode: 'load' | 'drain'): Promise<Holder> => {
    const way = (await database?.way()) ?? { url: join(dir, 'data'), proxy: undefined }
    const name = `${seed}-${processes.length}`
    // A kill may have truncated the last line.
    appendFileSync(story, ' TORN\n')
    const began = performance.now()
    const child = spawn(process.execPath, [CHILD, way.url, story, name, mode], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    processes.push(child)
    await (mode === 'load' ? said(child, 'ready', READY_MS) : said(child, 'drained', READY_MS + DRAIN_MS))
    if (mode === 'load') startMs.push(performance.now() - began)
    return { name, process: child, way }
  }
  try {
    let holder: Holder | undefined
    for (let kill = 0; kill < kills; kill++) {
      holder ??= await start('load')
      const { process: child, way } = holder
      await sleep(random.float() ** 2 * 1500)
      if (child.exitCode !== null) return [`the process ended by itself, with exit code ${child.exitCode}`]
      const turn = kill === kills - 1 ? KILLED : (turns[kill % turns.length] as string)
      const fault = database?.faults[turn]
      if (fault !== undefined) await fault(way, () => goesOn(child))
      else if (turn === KILLED) await killed(child)
      else if (!(await stall(holder, story, () => start('load'))))
        return [`process ${holder.name} has changed the store after it had lost its place`]
      if (fault === undefined) holder = undefined
      if ((kill + 1) % 20 === 0) console.log(`  ${kill + 1} kills`)
    }
    const code = await ended((await start('drain')).process)
    const found = judge(readFileSync(story, 'utf8'))
    if (code !== 0) found.failures.push(`the last process ended with exit code ${code}`)
    startMs.sort((a, b) => a - b)
    const start50 = Math.round(startMs[startMs.length >> 1] ?? 0)
    const seconds = Math.round((performance.now() - from) / 1000)
    if (database !== undefined) console.log(`  in turn: ${turns.slice(0, kills - 1).join('; ')}`)
    console.log(
      `crash: seed ${seed}, ${kills} kills in ${seconds} s: ${found.acknowledged} acknowledged, ${found.completed} completed, ` +
        `${found.duplicates} completed more than once, ${found.corrupt} corrupt, ${found.failures.length} failures; ` +
        `start p50 ${start50} ms, max ${Math.round(startMs.at(-1) ?? 0)} ms`,
    )
    return found.failures
  } finally {
    for (const child of processes) child.kill('SIGKILL')
    await database?.stop()
    rmSync(dir, { recursive: true, force: true })
  }
}

/**
 * Suspends the slot holder until a successor has taken the slot and been killed. Returns true if resuming the old
 * holder leaves the store unchanged.
 */
async function stall(
  { name, process: child, way: { proxy } }: Holder,
  story: string,
  start: () => Promise<Holder>,
): Promise<boolean> {
  const cutOff = (): void => appendFileSync(story, `H ${name} ${instant()}\n`)
  await goesOn(child)
  // Delay the holder's write, so that it reaches the server after the successor's writes.
  const release = proxy?.hold()
  if (release !== undefined) {
    cutOff()
    await sleep(200)
  }
  child.kill('SIGSTOP')
  const next = await start()
  if (release === undefined) cutOff()
  await goesOn(next.process)
  await killed(next.process)
  const before = await digestOf(next.way.url)
  release?.()
  const replaced = said(child, 'replaced', READY_MS)
  child.kill('SIGCONT')
  await replaced
  return (await digestOf(next.way.url)) === before
}

/** Hashes the whole store. The log would not reveal a late write of a task that was submitted earlier. */
async function digestOf(url: string): Promise<string> {
  const store = await databaseStore(url)
  await store.open()
  try {
    const hash = createHash('sha256')
    const cursor = store.cursor({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) })
    for (let page = await cursor.next(1000); page.length > 0; page = await cursor.next(1000))
      for (const [key, value] of page) hash.update(key).update(value)
    return hash.digest('hex')
  } finally {
    await store.close()
  }
}

async function killed(child: ChildProcess): Promise<void> {
  const gone = ended(child)
  child.kill('SIGKILL')
  await gone
}

function goesOn(child: ChildProcess): Promise<void> {
  const answer = said(child, 'goes on', READY_MS)
  child.stdin?.write('\n')
  return answer
}

/** Returns microseconds on a clock that all processes of the machine share. */
export function instant(): number {
  return Number(process.hrtime.bigint() / 1000n)
}

interface Found {
  readonly failures: string[]
  readonly acknowledged: number
  readonly completed: number
  readonly duplicates: number
  readonly corrupt: number
}

/**
 * Checks the log. In its lines, `made` is the process that created the task, followed by the time.
 *
 * - `A kind id made`: the task was acknowledged.
 * - `S kind runId made process`: the handler started.
 * - `E kind runId`: the handler returned.
 * - `R kind id made`: the task still exists at the end.
 * - `D runId`: the run failed as poison after repeated kills.
 * - `X ...`: a payload was corrupt.
 * - `H process instant`: from this time, the process could not reach the database until it had lost its slot.
 */
export function judge(text: string): Found {
  const acknowledged = new Map<string, string>()
  const entered = new Map<string, number>()
  const left = new Map<string, number>()
  const resting = new Set<string>()
  const failures: string[] = []
  const cutOffAt = new Map<string, number>()
  let corrupt = 0
  let setAside = 0
  for (const line of text.split('\n')) {
    if (line.endsWith(' TORN')) continue
    const [what, kind, id, by = '', at, runner] = line.split(' ') as [string, string, string, ...string[]]
    // A task that is due immediately may start in the process that created it before it is written.
    if (runner !== by && Number(at) > (cutOffAt.get(by) ?? Number.POSITIVE_INFINITY))
      failures.push(`written by an earlier holder: ${line}`)
    if (what === 'H') cutOffAt.set(kind, Number(id))
    else if (what === 'A') acknowledged.set(id, kind)
    else if (what === 'S') entered.set(id, (entered.get(id) ?? 0) + 1)
    else if (what === 'E') left.set(id, (left.get(id) ?? 0) + 1)
    else if (what === 'R') resting.add(id)
    else if (what === 'D') setAside++
    else if (what === 'X') {
      corrupt++
      failures.push(`corrupt: ${line}`)
    }
  }
  const completedTasks = new Set([...left.keys()].map(runId => runId.slice(0, runId.lastIndexOf('@'))))
  const enteredTasks = new Set([...entered.keys()].map(runId => runId.slice(0, runId.lastIndexOf('@'))))
  let lostOnce = 0
  for (const [id, kind] of acknowledged) {
    if (kind === 'once') {
      if (!enteredTasks.has(id)) lostOnce++
    } else if (kind === 'resting') {
      if (!resting.has(id)) failures.push(`acknowledged, and gone before it was due: ${id}`)
    } else if (!completedTasks.has(id)) failures.push(`acknowledged and never completed: ${kind} ${id}`)
  }
  for (const [runId, times] of entered) {
    const kind = acknowledged.get(runId.slice(0, runId.lastIndexOf('@')))
    if (kind === 'once' && times > 1) failures.push(`at-most-once, and entered ${times} times: ${runId}`)
  }
  if (acknowledged.size < 100)
    failures.push(`only ${acknowledged.size} tasks were acknowledged: this proves nothing`)
  if (lostOnce > 0)
    console.log(`  ${lostOnce} at-most-once tasks were claimed and never entered, as that guarantee permits`)
  if (setAside > 0) console.log(`  ${setAside} runs failed as poison after repeated kills, and were retried`)
  const duplicates = [...left.values()].filter(times => times > 1).length
  return { failures, acknowledged: acknowledged.size, completed: left.size, duplicates, corrupt }
}

/** Waits until the process prints `word`. Rejects on timeout or if the process exits first. */
function said(child: ChildProcess, word: string, ms: number): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const timer = setTimeout(() => reject(new Error(`no "${word}" within ${ms} ms`)), ms)
  const lines = createInterface({ input: child.stdout as NodeJS.ReadableStream })
  const closed = (code: number | null): void =>
    reject(new Error(`the process ended with exit code ${code} before it said "${word}"`))
  lines.on('line', line => line === word && resolve())
  child.once('close', closed)
  return promise.finally(() => {
    clearTimeout(timer)
    child.off('close', closed)
    lines.close()
  })
}

function ended(child: ChildProcess): Promise<number | null> {
  if (child.exitCode !== null) return Promise.resolve(child.exitCode)
  return new Promise(resolve => child.once('exit', code => resolve(code)))
}

/** Computes the checksum that reveals a corrupt payload. */
export function sumOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 16)
}
