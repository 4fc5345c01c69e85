-- For wrk: posts the file that its argument names. The last line has the requests, the microseconds and the failures.

function init(args)
  wrk.method = "POST"
  wrk.body = io.open(args[1]):read("*a")
end

function done(summary)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format("%d %d %d\n", summary.requests, summary.duration, failed))
end
