/**
 * The store's Lua scripts. Redis executes and logs each script atomically.
 *
 * A write script's KEYS are the sorted set of keys, the hash of values and the holder's hash. Its ARGV starts with the
 * holder's epoch, the previous write's mark and the new mark (adapters/stores/databases/recent-writes.ts). If the epoch
 * or the previous mark does not match, the script changes nothing and returns -1.
 */

/**
 * The start of every write script. It checks the lease epoch and the ID of the previous write, and then stores the ID
 * of this write. That ID is stored under the empty key, which real entries never use.
 */
const WRITE_GUARD_PRELUDE = `if redis.call('hget', KEYS[3], 'epoch') ~= ARGV[1] then return -1 end
if (redis.call('hget', KEYS[2], '') or '') ~= ARGV[2] then return -1 end
redis.call('hset', KEYS[2], '', ARGV[3])`

/** Applies a batch. From ARGV[4], each put is 'p', key, value and each delete is 'd', key. */
export const WRITE_BATCH_SCRIPT = `${WRITE_GUARD_PRELUDE}
local i = 4
while i <= #ARGV do
  local key = ARGV[i + 1]
  if ARGV[i] == 'p' then
    if redis.call('hset', KEYS[2], key, ARGV[i + 2]) == 1 then redis.call('zadd', KEYS[1], 0, key) end
    i = i + 3
  else
    if redis.call('hdel', KEYS[2], key) == 1 then redis.call('zrem', KEYS[1], key) end
    i = i + 2
  end
end
return 0`

/**
 * Clears a range. From ARGV[4]: the lower bound, the upper bound and the key limit. Returns the number of deleted keys.
 */
export const CLEAR_RANGE_SCRIPT = `${WRITE_GUARD_PRELUDE}
local keys = redis.call('zrangebylex', KEYS[1], ARGV[4], ARGV[5], 'limit', 0, ARGV[6])
for _, key in ipairs(keys) do
  redis.call('zrem', KEYS[1], key)
  redis.call('hdel', KEYS[2], key)
end
return #keys`

/**
 * Reads a page. ARGV: the lower bound, the upper bound, the key limit, the byte limit, and 'reverse' or ''. Returns the
 * ID of the last write, followed by alternating keys and values.
 */
export const READ_PAGE_SCRIPT = `local keys
if ARGV[5] == 'reverse' then keys = redis.call('zrevrangebylex', KEYS[1], ARGV[2], ARGV[1], 'limit', 0, ARGV[3])
else keys = redis.call('zrangebylex', KEYS[1], ARGV[1], ARGV[2], 'limit', 0, ARGV[3]) end
local page, bytes = { redis.call('hget', KEYS[2], '') or '' }, 0
for _, key in ipairs(keys) do
  if bytes >= tonumber(ARGV[4]) then break end
  local value = redis.call('hget', KEYS[2], key)
  page[#page + 1] = key
  page[#page + 1] = value
  bytes = bytes + #value
end
return page`

/**
 * The prelude of the lease scripts, whose ARGV[1] is the lease duration in milliseconds. After a server restart, every
 * holder gets one lease period to reconnect.
 *
 * The last ARGV is the address of the primary, or '' without Sentinel. A promoted replica is then recognised by the
 * replication ID of its former primary. A lease that was last renewed on another primary
 * stays valid for two more periods after it is first seen to be expired. The failover may have lost its renewals, or
 * its holder may still use the old primary. In both cases, only that holder can restore the missing writes.
 */
const LEASE_PRELUDE = `local time = redis.call('time')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local primary = ARGV[#ARGV]
if primary == '' then primary = string.match(redis.call('info', 'replication'), 'master_replid2:0*(%x*)') or '' end
local isHeld = function(token, till, skipsGrace)
  if not token or token == '' then return false end
  if tonumber(till) >= now then return true end
  if primary ~= '' and not skipsGrace then
    if redis.call('hget', KEYS[1], 'primary') ~= primary then
      redis.call('hset', KEYS[1], 'primary', primary, 'grace', now + 2 * ARGV[1])
    end
    if tonumber(redis.call('hget', KEYS[1], 'grace') or 0) >= now then return true end
  end
  local up = string.match(redis.call('info', 'server'), 'uptime_in_seconds:(%d+)')
  return tonumber(up) * 1000 < tonumber(ARGV[1])
end
local extend = function()
  redis.call('hset', KEYS[1], 'until', now + ARGV[1], 'primary', primary, 'grace', 0)
end`

/**
 * Reads a slot. KEYS: the holder's hash and the hash of values. ARGV: the lease duration, MESH_KEY and META_KEY.
 *
 * Returns false if the slot was never used. Otherwise returns whether it is held, whether it belongs to a mesh, the
 * epoch, the holder, the expiry time, the addresses, the token, the milliseconds since renewal and the metadata record.
 *
 * A valid lease that was last renewed on another primary is reported as just renewed. Otherwise, a mesh would take the
 * slot of a silent holder without waiting for the grace period.
 */
export const READ_SLOT = `${LEASE_PRELUDE}
local held = redis.call('hmget', KEYS[1], 'epoch', 'token', 'holder', 'until', 'addresses')
if not held[1] then return false end
local isValid = isHeld(held[2], held[4])
local silent = now - (tonumber(held[4]) or 0) + ARGV[1]
if isValid and primary ~= '' then
  local last = redis.call('hmget', KEYS[1], 'primary', 'grace')
  if last[1] ~= primary or tonumber(last[2] or 0) >= now then silent = 0 end
end
return { isValid and 1 or 0, redis.call('hexists', KEYS[2], ARGV[2]), held[1], held[3], held[4], held[5], held[2],
  silent, redis.call('hget', KEYS[2], ARGV[3]) }`

/**
 * Acquires a slot. KEYS: the holder's hash. ARGV: the lease duration, the token, the holder's identity, the epoch of a
 * holder known to be dead, the addresses, and 'reclaim' to ignore the grace period or ''. Returns the new epoch, or false
 * if the slot is held.
 */
export const ACQUIRE_SLOT_SCRIPT = `${LEASE_PRELUDE}
local held = redis.call('hmget', KEYS[1], 'epoch', 'token', 'until')
if held[1] ~= ARGV[4] and isHeld(held[2], held[3], ARGV[6] == 'reclaim') then return false end
redis.call('hset', KEYS[1], 'token', ARGV[2], 'holder', ARGV[3], 'addresses', ARGV[5])
extend()
return tostring(redis.call('hincrby', KEYS[1], 'epoch', 1))`

/**
 * Renews a lease. KEYS: the holder's hash and the hash of values. ARGV: the lease duration, the token, and 'raise' to
 * increment the epoch or ''. Returns the epoch and the ID of the last write, or false if the slot was lost.
 */
export const RENEW_LEASE_SCRIPT = `${LEASE_PRELUDE}
if redis.call('hget', KEYS[1], 'token') ~= ARGV[2] then return false end
extend()
if ARGV[3] == 'raise' then redis.call('hincrby', KEYS[1], 'epoch', 1) end
return { redis.call('hget', KEYS[1], 'epoch'), redis.call('hget', KEYS[2], '') or '' }`

/** Updates the holder's description. KEYS: the holder's hash. ARGV: the epoch and the description as JSON. */
export const UPDATE_HOLDER = `if redis.call('hget', KEYS[1], 'epoch') == ARGV[1] then redis.call('hset', KEYS[1], 'holder', ARGV[2]) end`

/** Publishes the holder's addresses. KEYS: the holder's hash. ARGV: the token and the addresses. */
export const PUBLISH_ADDRESSES_SCRIPT = `if redis.call('hget', KEYS[1], 'token') == ARGV[1] then redis.call('hset', KEYS[1], 'addresses', ARGV[2]) end`

/** Releases a slot. KEYS: the holder's hash. ARGV: the token. */
export const RELEASE_SLOT_SCRIPT = `if redis.call('hget', KEYS[1], 'token') == ARGV[1] then redis.call('hset', KEYS[1], 'token', '', 'addresses', '') end`

/** Compares and sets a string. KEYS: the string. ARGV: the expected value, or '' for none, and the new value. */
export const SWAP_SCRIPT = `if (redis.call('get', KEYS[1]) or '') ~= ARGV[1] then return 0 end
redis.call('set', KEYS[1], ARGV[2])
return 1`
