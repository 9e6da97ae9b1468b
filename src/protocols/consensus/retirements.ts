/**
 * Tracks the members that have announced a shutdown or a drain. An announcement names the member's boot, so it ends
 * when the member restarts.
 */

import type { GroupMember, Retirement } from './voter-selection.ts'

export class Retirements {
  readonly #byMember = new Map<string, { readonly boot: number; readonly retirement: Retirement }>()

  /** Returns false if the announcement changes nothing. A member that stops during its drain is still `leaving`. */
  record(store: string, boot: number, retirement: Retirement): boolean {
    const known = this.#byMember.get(store)
    if (known?.boot === boot && (known.retirement === retirement || known.retirement === 'leaving'))
      return false
    this.#byMember.set(store, { boot, retirement })
    return true
  }

  /** Drops the announcements of members that have restarted or left the roster. */
  prune(members: readonly GroupMember[]): void {
    for (const [store, { boot }] of this.#byMember)
      if (!members.some(each => each.store === store && each.boot <= boot)) this.#byMember.delete(store)
  }

  /** Returns the members with their announcements. */
  apply(members: readonly GroupMember[]): readonly GroupMember[] {
    if (this.#byMember.size === 0) return members
    return members.map(member => {
      const known = this.#byMember.get(member.store)
      if (known?.boot !== member.boot) return member
      // A draining member declares itself `gone`, but it votes until it is replaced.
      const isWithdrawn = known.retirement === 'leaving' && member.isGone
      const isLive = (member.isLive || isWithdrawn) && member.isConnected
      // A member whose process exits during its drain remains a member.
      return { ...member, isLive, retirement: isLive ? known.retirement : 'stopping' }
    })
  }
}
