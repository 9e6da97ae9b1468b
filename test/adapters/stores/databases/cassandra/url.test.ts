import { expect, test } from 'vitest'
import { parseCassandraUrl } from '../../../../../src/adapters/stores/databases/cassandra/url.ts'

test('a Cassandra URL is parsed into hosts, keyspace, credentials and consistency', () => {
  expect(
    parseCassandraUrl('cassandra://ann:p%2Fw:d@one:9142,[::1],two/Tasks?datacenter=west&consistency=QUORUM'),
  ).toEqual({
    name: 'cassandra://ann@one:9142,[::1],two/Tasks',
    hosts: ['one:9142', '[::1]', 'two'],
    port: 9142,
    keyspace: 'Tasks',
    credentials: { username: 'ann', password: 'p/w:d' },
    datacenter: 'west',
    isLocal: false,
    tls: undefined,
  })
  expect(parseCassandraUrl('cassandra://one/tasks?sslmode=verify-full')).toMatchObject({
    port: 9042,
    credentials: undefined,
    isLocal: true,
    tls: { rejectUnauthorized: true },
  })
})

test.each([
  ['cassandra://ann:hidden@one', 'expected a Cassandra URL such as'],
  ['cassandra://ann:hidden@one:99999/tasks', 'expected a Cassandra URL such as'],
  ['cassandra://ann:hidden@one/a-b', 'expected a Cassandra URL such as'],
  ['cassandra://ann:1/hidden?hidden@one/tasks', '%2F'],
  ['cassandra://ann:hidden%@one/tasks', '%25'],
  ['cassandra://one/tasks?password=hidden', "unknown parameter 'password'"],
  ['cassandra://ann:hidden@one/tasks?consistency=one', 'local_quorum or quorum'],
  ['cassandra://ann:hidden@one/tasks?sslmode=verify-ca', 'needs sslrootcert'],
  ['cassandra://ann:hidden@one/tasks?sslrootcert=no-such-file', 'cannot read the sslrootcert file'],
  ['cassandra://one/tasks?sslrootcert=BEGIN-hidden-END', 'cannot read the sslrootcert file: ENOENT'],
])('%s is rejected without revealing the password', (url, why) => {
  expect(() => parseCassandraUrl(url)).toThrow(expect.objectContaining({ code: 'INVALID', field: 'store' }))
  expect(() => parseCassandraUrl(url)).toThrow(why)
  expect(() => parseCassandraUrl(url)).not.toThrow('hidden')
})
