/**
 * Measures the membership protocol by mesh size: traffic with and without loss, false suspicions, and failure detection
 * time. It uses virtual time and a simulated network, so only the reported real time and memory depend on the machine.
 *
 * Traffic is the bytes that a node sends on the liveness channel, with 82 bytes of overhead per frame (IP, TCP, Noise,
 * yamux). Loss drops individual frames in both directions on all links, which TCP would not do.
 *
 * 300 nodes take a few minutes, and 500 take 15. A thousand nodes are left out, because setting up their 500,000
 * connections takes 20 minutes and gigabytes of memory.
 */

import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { percentiles } from './measure.ts'
import { type SeededMember, SeededMesh } from './membership-mesh.ts'

/** The plan for one mesh size: virtual seconds at 0%, 10% and 30% loss, and the number of failures of each kind. */
interface Plan {
  readonly nodes: number
  readonly seconds: readonly [number, number, number]
  readonly deaths: number
  /** Whether a killed node rejoins before the next failure. Otherwise, the mesh shrinks. */
  readonly again: boolean
}

const PLANS: readonly Plan[] = [
  { nodes: 10, seconds: [600, 600, 600], deaths: 20, again: true },
  { nodes: 100, seconds: [300, 300, 300], deaths: 10, again: true },
  { nodes: 300, seconds: [60, 60, 60], deaths: 3, again: false },
]
const QUICK: readonly Plan[] = [
  { nodes: 10, seconds: [60, 60, 60], deaths: 3, again: true },
  { nodes: 30, seconds: [60, 30, 30], deaths: 2, again: true },
]
const LOSSES = [0, 0.1, 0.3] as const
/** Real-time limit for one measurement. The report shows the virtual seconds that actually ran. */
const SPAN_REAL_MS_MAX = 180_000
/** Lets gossip settle between failures and before idle traffic is measured. */
const REST_MS = 5000

const WEATHER_COLUMNS = [
  'nodes',
  'loss',
  'virtual s',
  'bytes/node/s, mean',
  'largest node',
  'accusations/node/h',
  'trials/node/h',
  'healthy away',
]
const DEATH_COLUMNS = [
  'nodes',
  'death',
  'deaths',
  'first knows, median s',
  'max s',
  'last knows, median s',
  'max s',
]

interface Weather {
  readonly seconds: number
  readonly meanBytes: number
  readonly mostBytes: number
  readonly accusationsPerHour: number
  readonly trialsPerHour: number
  readonly healthyAway: number
}

interface Deaths {
  readonly firstMs: readonly number[]
  readonly lastMs: readonly number[]
}

export const membership: Benchmark = {
  name: 'membership',
  about:
    'virtual time, simulated network: bytes sent per node and second with all headers; deaths; false alarms',
  async run({ quick, say }) {
    const results: BenchmarkResult[] = []
    for (const plan of quick ? QUICK : PLANS) results.push(...(await measure(plan, say)))
    return results
  },
}

/**
 * Measures one mesh while idle, with node failures, and under loss. Prints each result immediately, because large
 * meshes take minutes.
 */
export async function measure(plan: Plan, say: (line: string) => void): Promise<BenchmarkResult[]> {
  const { nodes, seconds, deaths, again } = plan
  const from = performance.now()
  const tell = (what: string): void => {
    const rss = Math.round(process.memoryUsage.rss() / 2 ** 20)
    say(`${nodes} nodes: ${what} (${((performance.now() - from) / 1000).toFixed(0)} s real, ${rss} MiB)`)
  }
  const mesh = await SeededMesh.seeded(1, nodes)
  await mesh.start()
  tell(`all connected and agreed after ${(mesh.clock.monotonic() / 1000).toFixed(1)} virtual s`)
  await mesh.run(REST_MS)

  const results: BenchmarkResult[] = []
  const row = (name: string, figures: object): void => {
    results.push({ name: `${nodes} nodes, ${name}`, ...figures })
  }
  const weatherRow = async (i: 0 | 1 | 2): Promise<void> => {
    const seen = await weather(mesh, LOSSES[i], seconds[i])
    row(`${LOSSES[i] * 100} % loss`, seen)
    const shown = [seen.seconds, Math.round(seen.meanBytes), Math.round(seen.mostBytes)]
    const alarms = [seen.accusationsPerHour.toFixed(2), seen.trialsPerHour.toFixed(2), seen.healthyAway]
    say(`| ${nodes} | ${LOSSES[i] * 100} % | ${[...shown, ...alarms].join(' | ')} |`)
  }

  heading(say, WEATHER_COLUMNS)
  await weatherRow(0)
  say('')
  tell('deaths')
  heading(say, DEATH_COLUMNS)
  for (const powerCut of [false, true]) {
    const name = powerCut ? 'power cut' : 'crash'
    const { firstMs, lastMs } = await dying(mesh, { powerCut, deaths, again })
    const [first, last] = [percentiles([...firstMs]), percentiles([...lastMs])]
    row(`${name}, the first knows`, { p50Ms: first.p50Ms, maxMs: first.maxMs })
    row(`${name}, the last knows`, { p50Ms: last.p50Ms, maxMs: last.maxMs })
    const shown = [first.p50Ms, first.maxMs, last.p50Ms, last.maxMs].map(ms => (ms / 1000).toFixed(2))
    say(`| ${nodes} | ${name} | ${deaths} | ${shown.join(' | ')} |`)
  }
  say('')
  tell('loss')
  heading(say, WEATHER_COLUMNS)
  for (const i of [1, 2] as const) {
    await weatherRow(i)
    if (again) await mesh.settled()
  }
  say('')
  tell(`done; in all of it ${mesh.falseVerdicts} times a healthy member was away at somebody`)
  say('')
  return results
}

function heading(say: (line: string) => void, columns: readonly string[]): void {
  say('')
  say(`| ${columns.join(' | ')} |`)
  say(`|${columns.map(() => '---|').join('')}`)
}

/** Measures traffic and false suspicions with this loss rate on all links. */
async function weather(mesh: SeededMesh, loss: number, secondsMax: number): Promise<Weather> {
  const { up } = mesh
  const { hosts } = mesh.switch
  const heal = loss === 0 ? () => {} : mesh.switch.disturb(hosts, hosts, { loss })
  const before = up.map(member => member.sentBytes)
  const { accusations, trials } = mesh
  const verdicts = mesh.falseVerdicts
  const from = performance.now()
  let seconds = 0
  while (seconds < secondsMax && performance.now() - from < SPAN_REAL_MS_MAX) {
    await mesh.run(1000)
    seconds++
  }
  heal()
  const perSecond = up.map((member, i) => (member.sentBytes - (before[i] as number)) / seconds)
  const nodeHours = (up.length * seconds) / 3600
  return {
    seconds,
    meanBytes: perSecond.reduce((sum, bytes) => sum + bytes, 0) / up.length,
    mostBytes: Math.max(...perSecond),
    accusationsPerHour: (mesh.accusations - accusations) / nodeHours,
    trialsPerHour: (mesh.trials - trials) / nodeHours,
    healthyAway: mesh.falseVerdicts - verdicts,
  }
}

/** Kills nodes sequentially and measures the detection times. */
async function dying(
  mesh: SeededMesh,
  { powerCut, deaths, again }: { powerCut: boolean; deaths: number; again: boolean },
): Promise<Deaths> {
  const random = mesh.random.fork(`deaths ${powerCut}`)
  const [firstMs, lastMs]: [number[], number[]] = [[], []]
  for (let i = 0; i < deaths; i++) {
    await mesh.run(REST_MS + random.float() * 1000)
    const { up } = mesh
    const victim = up[Math.floor(random.float() * up.length)] as SeededMember
    const taken = await mesh.death(victim, powerCut)
    firstMs.push(taken.firstMs)
    lastMs.push(taken.lastMs)
    if (!again) continue
    victim.startAgain()
    await mesh.settled()
    mesh.victims.delete(victim.store)
  }
  return { firstMs, lastMs }
}
