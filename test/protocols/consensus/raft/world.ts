/**
 * A simulated Raft group. Disks lose unsynced writes, messages are lost, duplicated or delayed, and members crash or
 * are partitioned. The safety properties from figure 3 of the paper are checked after each event.
 */

import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { RaftLog } from '../../../../src/protocols/consensus/raft/log.ts'
import type { LogBase, RaftMessage, Voters } from '../../../../src/protocols/consensus/raft/messages.ts'
import type { HardState, RaftOutput } from '../../../../src/protocols/consensus/raft/output.ts'
import { Raft, type RaftOptions } from '../../../../src/protocols/consensus/raft/raft.ts'

export const OPTIONS: RaftOptions = {
  electionMs: 1000,
  heartbeatMs: 100,
  entriesMax: 4,
  restAfterMs: 2500,
  restMs: 20_000,
}

interface Disk {
  state: HardState
  base: LogBase
  /** The log entries after `base`. */
  entries: readonly { readonly term: number }[]
  applied: number
}

interface Member {
  readonly id: string
  raft: Raft
  disk: Disk
  isUp: boolean
  /** Outputs that are not on the disk yet. */
  writing: RaftOutput[]
}

interface Sent {
  readonly from: string
  readonly to: string
  readonly message: RaftMessage | { readonly type: 'snapshot'; readonly term: number; readonly base: LogBase }
}

export class World {
  readonly random: SeededRandom
  readonly members = new Map<string, Member>()
  readonly cuts = new Set<string>()
  net: Sent[] = []
  now = 0
  /** Maps each index to its committed entry as JSON, and the term in which the commit was observed. */
  readonly committed = new Map<number, { readonly text: string; readonly term: number }>()
  readonly #leaders = new Map<number, string>()
  proposed = 0
  /** The number of messages delivered or dropped. */
  delivered = 0

  /** A deliberate host bug that the invariant checks must detect. */
  mistake: 'answers before the sync' | 'forgets its vote' | undefined

  constructor(seed: number, voters: Voters, others: readonly string[] = []) {
    this.random = new SeededRandom(seed)
    for (const id of [...voters.voters, ...voters.learners, ...others]) this.join(id, voters)
  }

  join(id: string, voters: Voters): void {
    const base: LogBase = { index: 0, term: 0, voters }
    const disk: Disk = { state: { term: 0, vote: undefined }, base, entries: [], applied: 0 }
    const member = { id, disk, isUp: false, writing: [] } as unknown as Member
    this.members.set(id, member)
    this.boot(member)
  }

  boot(member: Member): void {
    const { disk, id } = member
    const log = new RaftLog(disk.base, disk.entries as never)
    const known = { log, state: disk.state, applied: disk.applied, now: this.now }
    member.raft = new Raft(id, known, OPTIONS, this.random)
    member.writing = []
    member.isUp = true
  }

  crash(member: Member): void {
    member.isUp = false
    member.writing = []
    if (this.mistake === 'forgets its vote')
      member.disk = { ...member.disk, state: { ...member.disk.state, vote: undefined } }
  }

  get up(): Member[] {
    return [...this.members.values()].filter(({ isUp }) => isUp)
  }

  get leader(): Member | undefined {
    return this.up.filter(({ raft }) => raft.isReadyLeader).sort((a, b) => b.raft.term - a.raft.term)[0]
  }

  of(id: string): Member {
    return this.members.get(id) as Member
  }

  /** Processes the member's pending outputs. */
  turn(member: Member): void {
    for (let output = member.raft.take(); output !== undefined; output = member.raft.take()) {
      member.writing.push(output)
      const early = this.mistake === 'answers before the sync' ? output.afterSync : []
      for (const { to, message } of [...output.messages, ...early])
        this.net.push({ from: member.id, to, message })
      for (const to of output.snapshots) {
        const { base } = member.raft.log
        this.net.push({ from: member.id, to, message: { type: 'snapshot', term: member.raft.term, base } })
        member.raft.restored(to, true)
      }
      for (const [i, entry] of output.committed.entries())
        this.#judgeCommitted(member, output.committedFrom + i, entry)
    }
    this.#judge(member)
  }

  /** Persists the member's oldest unsynced output. */
  sync(member: Member): void {
    const output = member.writing.shift()
    if (output === undefined) return
    const { disk } = member
    if (output.state !== undefined) disk.state = output.state
    const kept = disk.entries.slice(0, output.from - disk.base.index - 1)
    disk.entries = [...kept, ...output.entries]
    disk.applied = Math.max(disk.applied, output.committedFrom + output.committed.length - 1)
    for (const { to, message } of output.afterSync) this.net.push({ from: member.id, to, message })
    member.raft.synced(output.number)
    this.turn(member)
  }

  deliver(at = 0): void {
    const [sent] = this.net.splice(at, 1)
    if (sent === undefined) return
    this.delivered++
    const { from, to, message } = sent
    const member = this.members.get(to)
    if (member?.isUp !== true || this.cuts.has(`${from}>${to}`)) return
    if (message.type !== 'snapshot') member.raft.receive(from, message)
    else if (message.term >= member.raft.term && message.base.index > member.raft.commit) {
      // The host persists the whole snapshot before it takes effect.
      while (member.writing.length > 0) this.sync(member)
      member.raft.restore(from, message.term, message.base)
      member.disk = { ...member.disk, base: message.base, entries: [], applied: message.base.index }
    }
    this.turn(member)
  }

  tick(member: Member): void {
    member.raft.tick(this.now)
    this.turn(member)
  }

  propose(): void {
    const leader = this.leader
    if (leader === undefined) return
    leader.raft.propose(Buffer.from(String(++this.proposed)))
    this.turn(leader)
  }

  /** Removes the applied and persisted entries from the log. */
  compact(member: Member): void {
    while (member.writing.length > 0) this.sync(member)
    member.raft.applied(member.disk.applied)
    const { base, entries } = member.raft.log
    member.disk = { ...member.disk, base, entries: [...entries] }
  }

  /** Wakes every running member, as a client request would. */
  need(): void {
    for (const { raft } of this.up) raft.wake()
  }

  /** Wakes the group, then delivers all messages and syncs all disks for `ms`. */
  settle(ms: number): void {
    this.need()
    this.idle(ms)
  }

  /** Like `settle`, but without waking the group. */
  idle(ms: number): void {
    for (const until = this.now + ms; this.now < until; this.now += 20) {
      for (const member of this.up) this.tick(member)
      for (
        let left = 200;
        left > 0 && (this.net.length > 0 || this.up.some(({ writing }) => writing.length > 0));
        left--
      ) {
        for (const member of this.up) while (member.writing.length > 0) this.sync(member)
        for (let count = this.net.length; count > 0; count--) this.deliver()
      }
    }
  }

  // Invariant checks

  #judgeCommitted({ raft }: Member, index: number, entry: object): void {
    const text = JSON.stringify(entry)
    const known = this.committed.get(index)?.text
    if (known === undefined) this.committed.set(index, { text, term: raft.term })
    else if (known !== text) throw new Error(`state machine safety: entry ${index} is ${known}, and ${text}`)
  }

  #judge({ id, raft }: Member): void {
    if (raft.role !== 'leader') return
    const leader = this.#leaders.get(raft.term)
    if (leader !== undefined && leader !== id)
      throw new Error(`election safety: ${leader} and ${id} lead in ${raft.term}`)
    this.#leaders.set(raft.term, id)
    for (const [index, { text, term }] of this.committed) {
      // A stale leader may lack entries that were committed in later terms.
      if (index <= raft.log.base.index || term >= raft.term) continue
      const [entry] = index <= raft.log.last ? raft.log.from(index, 1) : []
      if (JSON.stringify(entry) !== text)
        throw new Error(`leader completeness: ${id} lacks ${index} in ${raft.term}`)
    }
  }
}
