"""The layout of the ``redis`` state store, as the Lua scripts that read and change it.

Each script gets these keys, which share one slot and never expire:

1. A hash. ``version``, ``created``, ``number`` and ``lost`` describe the store. The first character of any other field
   tells its kind: ``S`` marks a stream, ``D`` holds a document after its version, and ``L`` holds a key of a lease.
2. A sorted set with the ``S`` and ``D`` fields, for listing them by prefix. The member ``''`` keeps it in existence.
3. The stream of the call, if it has one. Its field is ``ARGV[1]``. ``APPEND`` and ``TRIM`` take several streams.
4. The list of quarantined records, for ``QUARANTINE``.

Each name is in two keys, so a script notices when Redis has dropped one of them. It notes that in ``lost``.
"""

from typing import Final

VERSION: Final = 1
DIGITS: Final = 16
RECORD_PERCENT: Final = 90
"""The share of ``maxmemory`` above which records are refused. The rest is left for the election."""
DOCUMENT_PERCENT: Final = 95
"""The same for documents. They are few, and active runs depend on them."""
MAX_QUARANTINED: Final = 256
REFUSAL: Final = "CRONSTABLE "
"""The prefix of a script's error whose text is meant for the user."""

# This deletes nothing. It fails on a replica, whose values may be stale. Above maxmemory, Redis finishes a script whose
# first write needs no memory.
_EVEN_IF_FULL: Final = "redis.call('HDEL', KEYS[1], '')\n"

_CHECK_STORE: Final = f"""
local hash, names, stream, field = KEYS[1], KEYS[2], KEYS[3], ARGV[1]
local function now()
  local time = redis.call('TIME')
  return time[1] * 1000000 + time[2]
end
local function format(number) return string.format('%0{DIGITS}.0f', number) end
local function lose(what) redis.call('HSET', hash, 'lost', what) end
local function list(name)
  redis.call('HSET', hash, name, '')
  redis.call('ZADD', names, 0, name)
end
local function unlist(name)
  redis.call('HDEL', hash, name)
  redis.call('ZREM', names, name)
end
local version = redis.call('HGET', hash, 'version')
if not version then
  redis.call('HSET', hash, 'version', {VERSION}, 'created', format(now()))
  if redis.call('EXISTS', names) == 1 then
    lose('the documents and leases')
    redis.call('ZREMRANGEBYLEX', names, '[D', '(E')
    for _, name in ipairs(redis.call('ZRANGEBYLEX', names, '[S', '(T')) do list(name) end
  end
  redis.call('ZADD', names, 0, '')
elseif version ~= '{VERSION}' then
  return redis.error_reply(
    '{REFUSAL}the state has layout version ' .. version .. ', and cronstable-redis reads {VERSION}; upgrade it')
elseif redis.call('EXISTS', names) == 0 then
  lose('the list of names, which was rebuilt')
  for _, name in ipairs(redis.call('HKEYS', hash)) do
    if name:find('^[DS]') then redis.call('ZADD', names, 0, name) end
  end
  redis.call('ZADD', names, 0, '')
end
"""

_CHECK_STREAM: Final = """
local exists = redis.call('EXISTS', stream) == 1
if exists ~= (redis.call('HEXISTS', hash, field) == 1) then
  lose((exists and 'the name of the stream ' or 'the stream ') .. field:sub(2))
  if exists then list(field) else unlist(field) end
end
"""

_MEASURE: Final = """
local function measure()
  local info = redis.pcall('INFO', 'memory')
  if type(info) ~= 'string' then return 0, 0 end -- An ACL may forbid INFO.
  local function read(name) return tonumber(info:match('\\n' .. name .. ':(%d+)')) or 0 end
  return read('used_memory') - read('mem_not_counted_for_evict'), read('maxmemory')
end
"""

# A number is at least the server's time in microseconds, so none is used again after Redis has lost writes.
_DRAW_NUMBER: Final = f"""{_MEASURE}
local function draw(percent)
  local used, limit = measure()
  if limit > 0 and used * 100 > limit * percent then
    return nil, redis.error_reply('{REFUSAL}Redis has used over ' .. percent .. '% of maxmemory, ' ..
      'and the rest is kept for the election; raise maxmemory or delete other keys')
  end
  local number = format(math.max(now(), (redis.call('HGET', hash, 'number') or 0) + 1))
  redis.call('HSET', hash, 'number', number)
  return number
end
"""

_ON_STORE: Final = _EVEN_IF_FULL + _CHECK_STORE
_ON_STREAM: Final = _ON_STORE + _CHECK_STREAM
_DROP_IF_EMPTY: Final = "if redis.call('XLEN', stream) == 0 then redis.call('DEL', stream) unlist(field) end"

STATUS: Final = f"""{_ON_STORE}{_MEASURE}
local created = redis.call('HGET', hash, 'created')
if ARGV[1] ~= '' and ARGV[1] ~= created and redis.call('HEXISTS', hash, 'lost') == 0 then lose('the whole state') end
return {{created, redis.call('HGET', hash, 'lost'), measure()}}
"""
"""Takes the ``created`` of the previous call. Returns ``created``, ``lost``, the used memory and its limit."""

FORGET_LOSS: Final = f"{_ON_STORE}redis.call('HDEL', hash, 'lost')"

LIST: Final = f"{_ON_STORE}return redis.call('ZRANGEBYLEX', names, ARGV[1], ARGV[2], 'LIMIT', 0, ARGV[3])"

_FOR_EACH_STREAM: Final = f"""
for index = 3, #KEYS do
local stream, field, value = KEYS[index], ARGV[2 * index - 5], ARGV[2 * index - 4]
{_CHECK_STREAM}"""

APPEND: Final = f"""{_CHECK_STORE}{_DRAW_NUMBER}
local number, refusal = draw({RECORD_PERCENT})
if refusal then return refusal end
{_FOR_EACH_STREAM}
redis.call('XADD', stream, number .. '-0', 'data', value)
if not exists then list(field) end
end
return number
"""
"""Takes the field and the data for each stream. All records get the number that it returns."""

READ: Final = f"{_ON_STREAM}return redis.call('XREVRANGE', stream, ARGV[2], ARGV[3], 'COUNT', ARGV[4])"

READ_BEFORE: Final = f"""{_ON_STREAM}
local page, newest, room = {{}}, ARGV[2], tonumber(ARGV[4])
while #page < tonumber(ARGV[3]) and room > 0 do
  local record = redis.call('XREVRANGE', stream, newest, '-', 'COUNT', 1)[1]
  if not record then break end
  page[#page + 1] = record
  newest, room = format(record[1]:match('%d+') - 1), room - #record[2][2]
end
return page
"""
"""Takes the highest number, the most records, and the bytes after which it stops. It returns the newest first."""

TRIM: Final = f"{_ON_STORE}{_FOR_EACH_STREAM}redis.call('XTRIM', stream, 'MAXLEN', value)\n{_DROP_IF_EMPTY}\nend"
"""Takes the field and the number of records to keep for each stream."""

QUARANTINE: Final = f"""{_ON_STREAM}
local record = redis.call('XREVRANGE', stream, ARGV[2], ARGV[2])[1]
if not record then return end
redis.call('RPUSH', KEYS[4], field:sub(2) .. ' ' .. record[1] .. '\\n' .. record[2][2])
redis.call('LTRIM', KEYS[4], -{MAX_QUARANTINED}, -1)
redis.call('XDEL', stream, record[1])
{_DROP_IF_EMPTY}
"""

GET: Final = f"{_ON_STORE}return redis.call('HMGET', hash, unpack(ARGV))"

PUT: Final = f"""{_CHECK_STORE}{_DRAW_NUMBER}
local old = redis.call('HGET', hash, field)
if (old and '=' .. old:sub(1, {DIGITS}) or '') ~= ARGV[2] then return end
local number, refusal = draw({DOCUMENT_PERCENT})
if refusal then return refusal end
redis.call('HSET', hash, field, number .. ARGV[3])
redis.call('ZADD', names, 0, field)
return number
"""
"""Takes the field, ``=`` with the expected version or nothing for an absent document, and the data."""

DELETE: Final = f"""{_ON_STORE}
local old = redis.call('HGET', hash, field)
if not old or old:sub(1, {DIGITS}) ~= ARGV[2] then return 0 end
unlist(field)
return 1
"""

SWAP: Final = f"""{_ON_STORE}
local last_set = 4 + ARGV[4]
if redis.call('HGET', hash, field) ~= (ARGV[2] == '1' and ARGV[3]) then return 0 end
redis.call('HSET', hash, unpack(ARGV, 5, last_set))
if #ARGV > last_set then redis.call('HDEL', hash, unpack(ARGV, last_set + 1)) end
return 1
"""
"""Takes the field, whether it exists, its value, a count, that many fields and values to set, and fields to delete."""
