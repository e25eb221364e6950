-- Runs in each new engine, and removes what scripts must not use. Redis has a modified Lua for the same purpose.
local watch, begin = ...
local raw, protocol, may_run, stop = redis.raw, redis.protocol, redis.may_run, redis.stop
local protected, handled, resume, compile = pcall, xpcall, coroutine.resume, loadstring
local byte, find, match, gmatch, gsub = string.byte, string.find, string.match, string.gmatch, string.gsub
-- Scripts can replace global functions, but must not change what the checks below do.
local error, select, tostring, type, null = error, select, tostring, type, cjson.null
redis.raw, redis.protocol, redis.may_run, redis.stop = nil, nil, nil, nil
function redis.pcall(...) return raw(select('#', ...), {...}) end
function redis.call(...)
    local reply = raw(select('#', ...), {...})
    if type(reply) == 'table' and reply.err then error(reply, 0) end
    return reply
end
-- The first word is the code of the error.
function redis.error_reply(text, ...)
    if type(text) ~= 'string' or select('#', ...) > 0 then return {err = 'ERR wrong number or type of arguments'} end
    if byte(text, 1) == 45 then text = text:sub(2) end
    if not find(text, ' ', 1, true) then text = 'ERR ' .. text end
    return {err = text}
end
function redis.status_reply(text, ...)
    if type(text) ~= 'string' or select('#', ...) > 0 then return {err = 'ERR wrong number or type of arguments'} end
    return {ok = text}
end
-- The libraries that are written in Rust raise objects. Scripts expect text, and no lines of this file in it.
local function is_object(reason) return type(reason) == 'userdata' and reason ~= null end
local function as_text(reason)
    if type(reason) == 'string' then return (gsub(reason, '^prelude:%d+: ', '')) end
    if not is_object(reason) then return reason end
    return (gsub(match(tostring(reason), '^[^\n]*'), '^runtime error: ', ''))
end
-- An error of a command is a table, and becomes text when it is caught.
local function caught(is_done, ...)
    if is_done then return true, ... end
    local reason = ...
    local text = type(reason) == 'table' and rawget(reason, 'err')
    return false, type(text) == 'string' and text or as_text(reason)
end
function pcall(...) return caught(protected(...)) end
function xpcall(run, handler)
    return handled(run, function(reason) return handler(as_text(reason)) end)
end
local function resumed(is_done, ...)
    if is_done then return true, ... end
    return false, as_text((...))
end
function coroutine.resume(...) return resumed(resume(...)) end
-- Matching a pattern recurses once for each repetition in it, and Lua 5.1 does not limit that.
local REPETITIONS_MAX = 50000
local function checked(pattern)
    local is_long = type(pattern) == 'string' and #pattern > REPETITIONS_MAX
    if is_long and select(2, gsub(pattern, '[?*+-]', '')) > REPETITIONS_MAX then
        stop('ERR pattern too complex: it is limited to ' .. REPETITIONS_MAX .. ' repetitions')
    end
    return pattern
end
function string.find(text, pattern, from, is_plain)
    return find(text, is_plain and pattern or checked(pattern), from, is_plain)
end
function string.match(text, pattern, from) return match(text, checked(pattern), from) end
function string.gmatch(text, pattern) return gmatch(text, checked(pattern)) end
function string.gsub(text, pattern, replacement, count) return gsub(text, checked(pattern), replacement, count) end
string.gfind = string.gmatch
function redis.replicate_commands() return true end
function redis.set_repl() end
function redis.setresp(version)
    if version ~= 2 and version ~= 3 then error('RESP version must be 2 or 3.', 2) end
    protocol(version)
end
function redis.acl_check_cmd(...)
    local is_allowed = may_run(select('#', ...), {...})
    if is_allowed == nil then error({err = 'ERR Invalid command passed to redis.acl_check_cmd()'}) end
    return is_allowed
end
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = '7.2.0', 0x00070200
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3
function loadstring(text, name)
    if type(text) == 'string' and byte(text, 1) == 27 then return nil, 'only source code can be loaded' end
    return compile(text, name)
end
function load(part, name)
    local parts = {}
    for text in part do
        if text == '' then break end
        parts[#parts + 1] = text
    end
    return loadstring(table.concat(parts), name)
end
string.dump, dofile, loadfile, print, require, newproxy, module = nil, nil, nil, nil, nil, nil, nil
setmetatable(_G, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
    __newindex = function(_, name)
        error("Attempt to modify a readonly table", 2)
    end,
})
-- An error of a library or of this file gets the line of the script that led to it.
local function with_line(reason)
    local text = as_text(reason)
    if type(text) ~= 'string' or text == reason then return reason end
    for level = 3, 12 do
        local _, place = protected(error, '', level)
        if find(place, '^user_script:') then return place .. text end
    end
    return text
end
-- Watches all tables that a script can reach, so that the engine is replaced if it changes one.
local watched = {}
local function watch_all(value)
    if type(value) ~= 'table' or watched[value] then return end
    watched[value] = true
    watch(value)
    for _, inner in next, value do watch_all(inner) end
    watch_all(getmetatable(value))
end
watch_all(_G)
watch_all(getmetatable(''))
return function(script, random_state)
    begin(random_state)
    return handled(script, with_line)
end
