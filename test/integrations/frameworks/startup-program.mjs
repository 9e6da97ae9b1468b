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

// The providers of an application that was never initialized do not concern the next application.
const failing = {
  provide: 'failing',
  inject: ['unused'],
  useFactory: () => Promise.reject(new Error('failed')),
}
await assert.rejects(start({ providers: [{ provide: 'unused', useClass: providerOf('unused') }, failing] }))

const config = { module: class Config {}, providers: [Plain], exports: [Plain] }
const app = await start({
  imports: [
    CarillonModule.forRootAsync({
      imports: [config],
      inject: [Plain],
      useFactory: () => ({ store: 'memory' }),
    }),
  ],
  controllers: [providerOf('controller')],
  providers: [
    Plain,
    class Subclass extends providerOf('inherited') {},
    providerOf('batch', { batch: 1 }),
    { provide: 'factory', useFactory: () => new Factory() },
    { provide: 'value', useValue: new Value() },
  ],
})
const resultOf = async name => (await app.get(Carillon).schedule({ name })).result()
for (const name of ['plain', 'controller', 'inherited', 'factory', 'value'])
  assert.equal(await resultOf(name), `sent by ${name}`)
assert.equal(await resultOf('batch'), 'batched')
await app.close()

const Dependent = providerOf('dependent')
Reflect.defineMetadata('design:paramtypes', ['scoped'], Dependent)
for (const providers of [
  [{ provide: 'request', useClass: providerOf('request'), scope: 2 }],
  [Dependent, { provide: 'scoped', useClass: class {}, scope: 2 }],
]) {
  const scoped = start({ imports: [CarillonModule.forRoot({ store: 'memory' })], providers })
  await assert.rejects(scoped, /@Handler\('(request|dependent)'\).*cannot receive runs.*singleton/)
}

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
