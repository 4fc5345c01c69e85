-- For wrk: looks up the ids from 1 to its argument, in a scattered order. The last line has the requests, the microseconds
-- and the failures.

local requests, at = {}, 0

function init(args)
  for id = 1, tonumber(args[1]) do
    requests[id] = wrk.format("GET", "/schemas/ids/" .. id)
  end
end

function request()
  at = (at + 7919) % #requests
  return requests[at + 1]
end

function done(summary)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format("%d %d %d\n", summary.requests, summary.duration, failed))
end
