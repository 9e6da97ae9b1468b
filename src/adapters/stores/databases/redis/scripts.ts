/**
 * The scripts of the store. Redis carries each out, and writes it to its log, as a whole.
 *
 * KEYS: the set of keys, in the order of their bytes; the hash of values; the hash that says who holds the slot. ARGV of each change
 * begins with the epoch of the holder, and the marks of the write before and of this one (adapters/stores/databases/recent-writes.ts). Under another epoch, and where the
 * write before is missing, the script changes nothing, and returns -1.
 */

/** Where the mark of the last write lies among the values: no key of a store is empty. */
const NEXT = `if redis.call('hget', KEYS[3], 'epoch') ~= ARGV[1] then return -1 end
if (redis.call('hget', KEYS[2], '') or '') ~= ARGV[2] then return -1 end
redis.call('hset', KEYS[2], '', ARGV[3])`

/** ARGV from 4 on: 'p', key, value, or 'd', key. */
export const WRITE = `${NEXT}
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

/** ARGV from 4 on: from, to, most keys. Returns how many went. */
export const CLEAR = `${NEXT}
local keys = redis.call('zrangebylex', KEYS[1], ARGV[4], ARGV[5], 'limit', 0, ARGV[6])
for _, key in ipairs(keys) do
  redis.call('zrem', KEYS[1], key)
  redis.call('hdel', KEYS[2], key)
end
return #keys`

/** ARGV: from, to, most keys, bytes at which the page ends, 'reverse' or ''. Returns the mark, then keys and values in turns. */
export const PAGE = `local keys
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

/** ARGV[1] of each is the length of a lease, ms. After a start of the server every holder has one lease to come back. */
const NOW = `local time = redis.call('time')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local isHeld = function(token, till)
  if not token or token == '' then return false end
  if tonumber(till) >= now then return true end
  local up = string.match(redis.call('info', 'server'), 'uptime_in_seconds:(%d+)')
  return tonumber(up) * 1000 < tonumber(ARGV[1])
end`

/**
 * KEYS: the holder's hash, the hash of values. ARGV: lease, the key that each store of a mesh has, that of a store's id. Returns whether the slot is
 * held, whether its store is of a mesh, its epoch, who holds it, until when, the holder's addresses and token, the ms since its lease was renewed, and
 * the store's id; false if nobody ever had it.
 */
export const LOOK = `${NOW}
local held = redis.call('hmget', KEYS[1], 'epoch', 'token', 'holder', 'until', 'addresses')
if not held[1] then return false end
return { isHeld(held[2], held[4]) and 1 or 0, redis.call('hexists', KEYS[2], ARGV[2]), held[1], held[3], held[4], held[5], held[2],
  now - (tonumber(held[4]) or 0) + ARGV[1], redis.call('hget', KEYS[2], ARGV[3]) }`

/**
 * KEYS: the holder's hash. ARGV: lease, token, who it is, the epoch of a holder that is known to have ended, its addresses. Returns the epoch,
 * or false if another has the slot.
 */
export const TAKE = `${NOW}
local held = redis.call('hmget', KEYS[1], 'epoch', 'token', 'until')
if held[1] ~= ARGV[4] and isHeld(held[2], held[3]) then return false end
redis.call('hset', KEYS[1], 'token', ARGV[2], 'holder', ARGV[3], 'until', now + ARGV[1], 'addresses', ARGV[5])
return tostring(redis.call('hincrby', KEYS[1], 'epoch', 1))`

/** KEYS: the holder's hash, the hash of values. ARGV: lease, token, 'raise' or ''. Returns the epoch and the mark, or false if another has the slot. */
export const RENEW = `${NOW}
if redis.call('hget', KEYS[1], 'token') ~= ARGV[2] then return false end
redis.call('hset', KEYS[1], 'until', now + ARGV[1])
if ARGV[3] == 'raise' then redis.call('hincrby', KEYS[1], 'epoch', 1) end
return { redis.call('hget', KEYS[1], 'epoch'), redis.call('hget', KEYS[2], '') or '' }`

/** KEYS: the holder's hash. ARGV: epoch, what is said of the holder. */
export const DESCRIBE = `if redis.call('hget', KEYS[1], 'epoch') == ARGV[1] then redis.call('hset', KEYS[1], 'holder', ARGV[2]) end`

/** KEYS: the holder's hash. ARGV: token, its addresses. */
export const ANNOUNCE = `if redis.call('hget', KEYS[1], 'token') == ARGV[1] then redis.call('hset', KEYS[1], 'addresses', ARGV[2]) end`

/** KEYS: the holder's hash. ARGV: token. */
export const RELEASE = `if redis.call('hget', KEYS[1], 'token') == ARGV[1] then redis.call('hset', KEYS[1], 'token', '', 'addresses', '') end`
