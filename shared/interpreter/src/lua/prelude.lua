-- Turns a new Lua state into the sandbox. The instruction hook cannot interrupt a C function, so each one that can run for
-- long, or that can hide the hook's error, is replaced.
local host = ...
local charge, sorted_keys, search = host.charge, host.sorted_keys, host.search
local error, ipairs, select, type, unpack = error, ipairs, select, type, unpack
local pcall, insert, remove, sort = pcall, table.insert, table.remove, table.sort

local function forbid(library, prefix, names)
  for _, name in ipairs(names) do
    library[name] = function()
      error(prefix .. name .. " is not available to scripts", 2)
    end
  end
end

forbid(_G, "", {
  "collectgarbage", "dofile", "gcinfo", "getfenv", "getmetatable", "load", "loadfile", "loadstring", "module", "newproxy",
  "rawequal", "rawget", "rawset", "setfenv", "setmetatable",
})
forbid(string, "string.", { "dump", "gfind", "gsub", "rep" })
forbid(table, "table.", { "foreach", "foreachi", "setn" })
coroutine = nil
os = host.os
function print() end

local modules = { kube = host.kube, os = os, math = math, string = string, table = table }
function require(name)
  return modules[name] or error("there is no module " .. tostring(name), 2)
end

local function within_budget(...)
  charge(1)
  return ...
end

-- The count of results overflows in Lua 5.1's own unpack, which then writes past its stack.
function _G.unpack(t, first, last)
  first, last = (first or 1) + 0, (last or #t) + 0
  if not (first > -2 ^ 30 and first < 2 ^ 30 and last - first < 8000 and last > -2 ^ 30) then
    error("too many results to unpack", 2)
  end
  charge((last - first) / 8)
  return unpack(t, first, last)
end

function _G.pcall(...)
  return within_budget(pcall(...))
end

-- Lua's own xpcall would run the handler while hooks are off.
function xpcall(body, handler)
  local function finish(ok, ...)
    if ok then
      return true, ...
    end
    return false, (select(2, within_budget(pcall(handler, ...))))
  end
  return finish(within_budget(pcall(body)))
end

function pairs(t)
  if type(t) ~= "table" then
    error("bad argument #1 to 'pairs' (table expected, got " .. type(t) .. ")", 2)
  end
  local keys, index = sorted_keys(t), 0
  return function()
    repeat
      index = index + 1
    until keys[index] == nil or t[keys[index]] ~= nil
    local key = keys[index]
    if key ~= nil then
      return key, t[key]
    end
  end, t, nil
end

local function charge_shift(t, position)
  if type(t) == "table" and position ~= nil then
    charge((#t - position) / 8)
  end
end

function table.insert(t, ...)
  if select("#", ...) > 1 then
    charge_shift(t, (...))
  end
  return insert(t, ...)
end

function table.remove(t, position)
  charge_shift(t, position)
  return remove(t, position)
end

function table.sort(t, less)
  return sort(t, function(a, b)
    if less then
      return less(a, b)
    end
    return a < b
  end)
end

local function captures_or_match(text, first, last, ...)
  if first == nil then
    return nil
  elseif select("#", ...) == 0 then
    return string.sub(text, first, last)
  end
  return ...
end

string.find = search

function string.match(text, pattern, init)
  return captures_or_match(text, search(text, pattern, init))
end

function string.gmatch(text, pattern)
  local init = 1
  return function()
    local found = init <= string.len(text) + 1 and { search(text, pattern, init) } or {}
    if found[1] then
      init = math.max(found[2], found[1]) + 1
      return captures_or_match(text, unpack(found))
    end
  end
end
