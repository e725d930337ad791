-- Checks a token, raises the high-water mark and runs the caller's commands. Redis runs nothing else at the same time.
--
-- KEYS: the hash with the marks, then all keys that the commands use.
-- ARGV: the field of the mark (CLUSTER/SLOT/LOCK), the token, the token floor or 0, then the commands. Each command is the number
--       of its words, followed by the words.
--
-- Returns one of these lists:
--   admitted, REPLIES   the token was accepted; REPLIES has one reply per command
--   stale, LOWEST       the token is too low; LOWEST is the lowest that is still accepted
--   no marks            the hash doesn't exist, so its marks may be lost
--   damaged             the mark is not a token
--   failed, ERROR       a command failed; the earlier ones stay done, and the later ones didn't run
--
-- Or it fails with one of these errors, and changes nothing:
--   INVALID             the token or the floor isn't a token, or a command is incomplete or too long
--   UNFIT               the hash has the field `durable`, and a setting of Redis could lose the mark or can't be read
--
-- Marks are stored as text and compared as numbers. Lua's numbers are exact up to 2^53, which is above the highest token.
local TOKEN_MAX = 9007199254740991
-- Lua can't pass more arguments to a function.
local WORDS_MAX = 7997

-- Returns nil unless the text has only digits. `tonumber` alone would accept NaN, which is neither above nor below any mark.
local function number_in(text, low, high)
    local number = text and string.find(text, '^%d+$') and tonumber(text)
    return number and number >= low and number <= high and number or nil
end

-- The lines that INFO must show, and the problem otherwise. A script can't run CONFIG, so it can't see appendfsync.
local NEEDED = {
    {'aof_enabled:1', 'appendonly is no'},
    {'maxmemory_policy:[nv]', 'maxmemory-policy is neither noeviction nor a volatile policy'},
    {'cluster_enabled:0', 'cluster-enabled is yes'},
    {'role:master', 'the server is a replica'},
    {'connected_slaves:0', 'the server has a replica'},
}

-- Returns why Redis could lose a raised mark, or nil.
local function find_unsafe_setting()
    local info = redis.pcall('INFO')
    if type(info) ~= 'string' then
        return 'this user cannot read the settings with INFO'
    end
    for _, needed in ipairs(NEEDED) do
        if not string.find(info, '\n' .. needed[1]) then
            return needed[2]
        end
    end
end

local token = number_in(ARGV[2], 1, TOKEN_MAX)
local floor = number_in(ARGV[3], 0, TOKEN_MAX)
if not token or not floor then
    return redis.error_reply('INVALID the token must be a whole number from 1 to 9007199254740991, and the floor as well, or 0')
end
local commands = {}
local at = 4
while ARGV[at] do
    local words = number_in(ARGV[at], 1, math.min(WORDS_MAX, #ARGV - at))
    if not words then
        return redis.error_reply('INVALID each command must start with the number of its words, from 1 to ' .. WORDS_MAX)
    end
    commands[#commands + 1] = {first = at + 1, last = at + words}
    at = at + words + 1
end

if redis.call('HGET', KEYS[1], 'version') ~= 'palisade-marks 1' then
    return {'no marks'}
end
local before = redis.call('HGET', KEYS[1], ARGV[1])
local mark = 0
if before then
    mark = number_in(before, 1, TOKEN_MAX)
    if not mark then
        return {'damaged'}
    end
end
local lowest = math.max(mark, floor)
if token < lowest then
    return {'stale', string.format('%.0f', lowest)}
end
if token > mark then
    local problem = redis.call('HGET', KEYS[1], 'durable') and find_unsafe_setting()
    if problem then
        return redis.error_reply('UNFIT ' .. problem .. ', so Redis could lose the high-water mark')
    end
    redis.call('HSET', KEYS[1], ARGV[1], string.format('%.0f', token))
end
local replies = {}
for index, command in ipairs(commands) do
    local reply = redis.pcall(unpack(ARGV, command.first, command.last))
    if type(reply) == 'table' and reply['err'] then
        return {'failed', reply['err']}
    end
    replies[index] = reply
end
return {'admitted', replies}
