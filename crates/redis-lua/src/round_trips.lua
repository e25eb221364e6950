-- Checks for fuzzing. Each decodes an input, encodes the result and decodes that again. It returns a description of
-- both results, which must be equal, or nothing if the input is refused or cannot be encoded without loss.

-- Equal values have the same description, whatever the order of their keys, and so have 0 and -0. Fails if tables are
-- nested too deeply.
local function describe(value, depth_max)
    if type(value) == 'number' then return value ~= value and 'nan' or string.format('%.17g', value == 0 and 0 or value) end
    if type(value) == 'string' then return #value .. ':' .. value end
    if type(value) ~= 'table' then return tostring(value) end
    assert(depth_max > 0, 'too deep')
    local parts = {}
    for key, inner in pairs(value) do
        parts[#parts + 1] = describe(key, depth_max - 1) .. '=' .. describe(inner, depth_max - 1)
    end
    table.sort(parts)
    return '{' .. table.concat(parts, ',') .. '}'
end

local function all(...) return {count = select('#', ...), ...} end

local checks = {}

function checks.json(text)
    cjson.encode_number_precision(17)
    cjson.encode_invalid_numbers(true)
    cjson.decode_invalid_numbers(false)
    local is_strict = pcall(cjson.decode, text)
    cjson.decode_invalid_numbers(true)
    local is_valid, value = pcall(cjson.decode, text)
    assert(is_valid or not is_strict, 'only the strict decoder accepts it')
    if not is_valid then return end
    return describe(value, 1000), describe(cjson.decode(cjson.encode(value)), 1000)
end

function checks.message_pack(data)
    pcall(cmsgpack.unpack_limit, data, 3, #data % 4)
    local is_valid, values = pcall(function() return all(cmsgpack.unpack(data)) end)
    if not is_valid or values.count == 0 then return end
    local packed = cmsgpack.pack(unpack(values, 1, values.count))
    -- Only 16 levels are encoded.
    local is_shallow, before = pcall(describe, values, 17)
    if not is_shallow then return end
    return before, describe(all(cmsgpack.unpack(packed)), 17)
end

-- The input is a format, a line feed, and the data.
function checks.struct(input)
    local line_end = input:find('\n', 1, true) or #input + 1
    local format, data = input:sub(1, line_end - 1), input:sub(line_end + 1)
    local has_size, size = pcall(struct.size, format)
    local is_valid, values = pcall(function() return all(struct.unpack(format, data)) end)
    if not is_valid then return end
    assert(not has_size or size + 1 == values[values.count], 'the size is not what was read')
    local is_packed, packed = pcall(struct.pack, format, unpack(values, 1, values.count - 1))
    -- `c0` removes its length from the results.
    if format:find('c0+%f[%D]') then return end
    -- Lua's numbers round the largest integers of 7 and 8 bytes to ones that are out of range.
    for _, value in ipairs(values) do
        if value == 2^55 or value == 2^56 or value == 2^63 then return end
    end
    assert(is_packed, packed)
    return describe(values, 1), describe(all(struct.unpack(format, packed)), 1)
end

return checks
