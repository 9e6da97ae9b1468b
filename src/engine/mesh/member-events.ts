/** Turns the difference between two membership views into the events that users see. */

import type { MemberView } from '../../protocols/membership/view.ts'
import type { RecordedEvent } from '../events/event-types.ts'

type MemberEvent = Extract<RecordedEvent, { type: 'member' }>

export function memberEventsBetween(before: MemberView | undefined, view: MemberView): MemberEvent[] {
  const events: MemberEvent[] = []
  const known = new Map(before?.stores.map(each => [each.store, each]))
  for (const { store, node, state, addresses } of view.stores) {
    if (known.get(store)?.state !== state) events.push({ type: 'member', node, store, state, addresses })
    known.delete(store)
  }
  for (const { store, node, addresses } of known.values())
    events.push({ type: 'member', node, store, state: 'removed', addresses })
  return view.isKeptOnce === true ? events.map(event => ({ ...event, role: 'scheduler' })) : events
}
