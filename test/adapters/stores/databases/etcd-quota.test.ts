import { expect, test } from 'vitest'
import { Quota } from '../../../../src/adapters/stores/databases/etcd/quota.ts'

const MIB = 2 ** 20
const METRICS = `etcd_server_quota_backend_bytes ${64 * MIB}
etcd_mvcc_db_total_size_in_bytes ${MIB}
etcd_mvcc_db_total_size_in_use_in_bytes ${MIB}`

test('writes use up the quota while the metrics are unavailable', async () => {
  const answers = [METRICS]
  const quota = new Quota('etcd://db', async () => answers.shift())
  const write = () => quota.spend(25 * MIB, async () => undefined)
  await write()
  // A successful measurement would now include that write.
  await new Promise(resolve => setTimeout(resolve, 300))
  await write()
  await expect(write()).rejects.toMatchObject({ code: 'STORE_FULL' })
})
