-- Runs in each new engine, and removes what scripts must not use. Redis has a modified Lua for the same purpose.
local raw, protocol, may_run = redis.raw, redis.protocol, redis.may_run
local protected, compile, byte, find = pcall, loadstring, string.byte, string.find
redis.raw, redis.protocol, redis.may_run = nil, nil, nil
function redis.pcall(...) return raw(...) end
function redis.call(...)
    local reply = raw(...)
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
-- An error of a command is a table, and becomes text when it is caught.
local function caught(is_done, ...)
    if is_done then return true, ... end
    local reason = ...
    local text = type(reason) == 'table' and rawget(reason, 'err')
    return false, type(text) == 'string' and text or reason
end
function pcall(...) return caught(protected(...)) end
function redis.replicate_commands() return true end
function redis.set_repl() end
function redis.setresp(version)
    if version ~= 2 and version ~= 3 then error('RESP version must be 2 or 3.', 2) end
    protocol(version)
end
function redis.acl_check_cmd(...) return may_run(...) end
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = '7.2.0', 0x00070200
function redis.log() end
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
return function(script) return protected(script) end
