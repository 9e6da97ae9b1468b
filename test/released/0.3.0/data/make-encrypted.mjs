/**
 * Writes encrypted.tgz, with the source of the checkout that is named, and has the handlers of its tasks:
 *
 *     node make-encrypted.mjs PATH-TO-CHECKOUT SCRATCH-DIR
 *
 * `data` was plain, then of an older key, then of KEY, and was killed with tasks in its index and in its journal. `backup.carillon` is of a copy
 * that went on. Beside each is what its node had answered just before.
 */

import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'

export const KEY = 'the key of the kept data directory and of nothing else'
export const OLDER_KEY = 'the key that the kept data directory had before that one'
const IS_MAKING = process.argv[1] === import.meta.filename
const FAR = Date.UTC(2050, 0, 1)
/** The journal's segments are closed when nothing comes for 5 s, and moved to the index a second later. */
const IDLE_MS = 8000

export const handlers = {
  echo: run => {
    run.log(`echo of ${run.taskId}`)
    return run.payload
  },
  fails: run => Promise.reject(new Error(`no luck with ${run.payload}`)),
  order: async run => {
    const charge = await run.step('charge', () => ({ isKept: IS_MAKING, text: 'x'.repeat(run.payload) }))
    return [charge.isKept, charge.text.length, await run.waitFor('approved')]
  },
  parent: run =>
    run.all([
      { name: 'echo', payload: 'early' },
      { name: 'order', payload: 1 },
    ]),
}

/** All that a node tells of what it keeps. */
export async function contentsOf(node) {
  const runs = await Array.fromAsync(node.runs({}))
  return {
    tasks: await Array.fromAsync(node.tasks()),
    calendars: await node.calendars.list(),
    runs: runs.map(({ id, state, endedAt, result, error }) => ({ id, state, endedAt, result, error })),
    counts: await node.runs({}).counts(),
    lines: await node.logs('done:0'),
  }
}

async function fill(node, round) {
  const far = { name: 'echo', payload: { round, text: 'für später' } }
  await node.schedule([
    ...Array.from({ length: 20 }, (_, i) => ({ id: `far:${round}:${i}`, ...far, at: FAR + i })),
    { id: `cron:${round}`, ...far, cron: '0 9 * * 1-5', tz: 'Europe/Paris', start: FAR, except: 'closed' },
    { id: `paused:${round}`, ...far, every: '1d', start: FAR, guarantee: 'exactly-once', tags: ['held'] },
    { id: `done:${round}`, ...far },
    { id: `dead:${round}`, name: 'fails', payload: round, retry: false },
    { id: `order:${round}`, name: 'order', payload: 3 },
    { id: `parent:${round}`, name: 'parent' },
    { ...far, key: `paid:${round}`, keyTtl: '30d' },
  ])
  await node.pause(`paused:${round}`)
}

async function note(node, path) {
  await sleep(IDLE_MS / 2)
  writeFileSync(path, `${JSON.stringify({ now: Date.now(), contents: await contentsOf(node) })}\n`)
}

async function makeAll(checkout, folder, part) {
  const { createNode } = await import(pathToFileURL(join(checkout, 'src/index.ts')).href)
  const open = (name, keys) =>
    createNode({ dataDir: join(folder, name), handlers, encryption: keys && { keys }, http: '127.0.0.1:0' })
  if (part === 'killed') {
    for (const [round, keys] of [undefined, [OLDER_KEY]].entries()) {
      const node = await open('data', keys)
      await node.calendars.set('closed', { dates: ['2050-01-03'] })
      await fill(node, round)
      await sleep(IDLE_MS)
      await node.close()
    }
    const node = await open('data', [KEY, OLDER_KEY])
    await fill(node, 2)
    await note(node, join(folder, 'data.json'))
    process.kill(process.pid, 'SIGKILL')
  }
  rmSync(folder, { recursive: true, force: true })
  mkdirSync(folder, { recursive: true })
  // No stack is kept: it would name files of this machine.
  spawnSync(process.execPath, ['--stack-trace-limit=0', import.meta.filename, checkout, folder, 'killed'], {
    stdio: 'inherit',
  })
  cpSync(join(folder, 'data'), join(folder, 'copy'), { recursive: true })
  const node = await open('copy', [KEY])
  // A step's result of this size has lines of its own in a backup.
  await node.schedule({ id: 'order:large', name: 'order', payload: 400_000 })
  await note(node, join(folder, 'backup.json'))
  const backup = [join(checkout, 'src/cli/main.ts'), 'backup', 'backup.carillon', '--data', 'copy']
  await once(spawn(process.execPath, backup, { cwd: folder, stdio: 'inherit' }), 'exit')
  await node.close()

  const owner = join(folder, 'data', 'OWNER')
  writeFileSync(owner, `${JSON.stringify({ ...JSON.parse(readFileSync(owner, 'utf8')), host: 'example' })}\n`)
  const flags = '--sort=name --owner=0 --group=0 --numeric-owner --mtime=2000-01-01 --exclude=LOG*'
  const pack = `tar ${flags} -cf - data data.json backup.carillon backup.json | gzip -9n > "$0"`
  execFileSync('sh', ['-c', pack, join(import.meta.dirname, 'encrypted.tgz')], { cwd: folder })
}

if (IS_MAKING) await makeAll(resolve(process.argv[2]), resolve(process.argv[3]), process.argv[4])
