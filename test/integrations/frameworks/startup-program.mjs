/** Checks `@Handler()` and the plugin timeout in a project in which Nest, Fastify and Carillon are installed. */

import assert from 'node:assert/strict'
import { mkdtempSync } from 'node:fs'
import { mock } from 'node:test'
import { NestFactory } from '@nestjs/core'
import { createNode } from 'carillon'
import carillon from 'carillon/fastify'
import { Carillon, CarillonModule, Handler } from 'carillon/nest'
import Fastify from 'fastify'

/** Returns a provider class whose method `send` is decorated. */
function providerOf(name, options) {
  class Mailer {
    onModuleInit() {
      this.result = `sent by ${name}`
    }

    send(run) {
      return Array.isArray(run) ? run.map(() => 'batched') : this.result
    }
  }
  Handler(name, options)(Mailer.prototype, 'send', Object.getOwnPropertyDescriptor(Mailer.prototype, 'send'))
  return Mailer
}

const start = module =>
  NestFactory.createApplicationContext(
    { module: class App {}, ...module },
    { logger: false, abortOnError: false },
  )

const [Plain, Factory, Value] = ['plain', 'factory', 'value'].map(name => providerOf(name))
// A provider also starts without CarillonModule, as in a unit test.
await (await start({ providers: [Plain] })).close()

const warnings = []
const log = line => warnings.push(line)
const Dependent = providerOf('dependent')
Reflect.defineMetadata('design:paramtypes', ['request'], Dependent)
const config = { module: class Config {}, providers: [Plain], exports: [Plain] }
const app = await start({
  imports: [
    CarillonModule.forRootAsync({
      imports: [config],
      inject: [Plain],
      useFactory: () => ({ store: 'memory', log }),
    }),
  ],
  controllers: [providerOf('controller')],
  providers: [
    Plain,
    Dependent,
    class Subclass extends providerOf('inherited') {},
    providerOf('batch', { batch: 1 }),
    { provide: 'factory', useFactory: () => new Factory() },
    { provide: 'value', useValue: new Value() },
    { provide: 'request', useClass: providerOf('request'), scope: 2 },
  ],
})
assert.deepEqual(
  warnings
    .join()
    .match(/(?<=@Handler\(')\w+/g)
    .sort(),
  ['dependent', 'request'],
)
const resultOf = async name => (await app.get(Carillon).schedule({ name })).result()
for (const name of ['plain', 'controller', 'inherited', 'factory', 'value'])
  assert.equal(await resultOf(name), `sent by ${name}`)
assert.equal(await resultOf('batch'), 'batched')
await assert.rejects(app.resolve('request'), /Mailer has a @Handler.*singleton/)
await app.close()

// A failed start must close the node, or this process would never exit.
const twice = start({
  imports: [CarillonModule.forRoot({ store: 'memory' })],
  providers: [Plain, providerOf('plain')],
})
await assert.rejects(twice, /@Handler\('plain'\) is on both/)
assert.throws(() => Handler('mail', { concurrency: 0 }), { code: 'INVALID', field: 'concurrency' })
assert.throws(() => Handler('mail')(Plain), /an instance method/)

const dataDir = mkdtempSync('data-')
const holder = await createNode({ dataDir })
// Freeze Fastify's own timer, so that the result does not depend on the machine's speed.
mock.timers.enable({ apis: ['setTimeout'] })
const slow = Fastify({ pluginTimeout: 2000 }).register(carillon, { dataDir })
await assert.rejects(slow.ready(), { code: 'TIMEOUT', message: /pluginTimeout of 2000 ms/ })
mock.timers.reset()
await holder.close()
console.log('ok')
