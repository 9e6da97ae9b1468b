/** A client instance whose scheduler is a stub. */

import { expect, test } from 'vitest'
import { SimulatedSwitch } from '../../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { Instance } from '../../../src/engine/instance/instance.ts'
import { InstancePeers } from '../../../src/engine/instance/peers.ts'

async function connect(onSession) {
  const ports = { clock: new VirtualClock(), random: new SeededRandom('instance') }
  const { clock } = ports
  const links = new SimulatedSwitch(ports, {})
  const hosts = [links.host('scheduler'), links.host('client')]
  const [theirs, network] = hosts.map(
    host =>
      new SimulatedNetwork(host, new SimulatedProcess(clock, new Trace(clock, {})), { self: host.name }),
  )
  const opened = (_kind, channel) => onSession(channel)
  const scheduler = new InstancePeers({ clock, network: theirs }, { opened, changed() {}, disconnected() {} })
  const watching = Promise.withResolvers()
  const slots = { watch: watching.resolve, setPace() {}, refresh() {} }
  const instance = new Instance({ ...ports, network, slots, probe: { self: 'client' } }, 'client')
  scheduler.announce({ ...instance.state, role: 'scheduler' })
  await Promise.all([theirs.start(scheduler.events), instance.start(), clock.advanceBy(10)])
  const report = await watching.promise
  report({ holders: [hosts[0].address], replaced: [], isSteady: true })
  await clock.advanceBy(900)
  return { clock, instance, report }
}

test('an instance pauses before it reopens a session that the scheduler has closed', async () => {
  let sessions = 0
  await connect(channel => {
    sessions++
    channel.close()
  })
  expect(sessions).toBe(5)
})

test('an instance ends its session with a scheduler that has lost its slot', async () => {
  let isClosed = false
  const { clock, instance, report } = await connect(channel =>
    channel.start({
      frame() {},
      closed: () => {
        isClosed = true
      },
    }),
  )
  expect([instance.peers.schedulers, isClosed]).toEqual([['scheduler'], false])
  report({ holders: [], replaced: ['scheduler'], isSteady: true })
  await clock.advanceBy(100)
  expect([instance.peers.schedulers, isClosed]).toEqual([[], true])
})
