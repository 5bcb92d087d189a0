# Runs an example as Rails does. test_postgres.py sends the requests, and reads the responses.
require "logger"
require "active_record"
require "active_support/core_ext/kernel/reporting"
require "fencelock"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
$stdout.sync = true

# Calls the block on a thread for each line of the input, with the query cache on, and prints how it ended.
def serve(&request)
  $stdin.each_line { Thread.new { $stdout.write("response: #{respond(request)}\n") } }
end

def respond(request)
  ActiveRecord::Base.connection.cache(&request)
  "ok"
rescue ActiveRecord::StatementInvalid => error
  error.cause.result.error_field(PG::PG_DIAG_SQLSTATE)
rescue StandardError => error
  error.inspect
ensure
  ActiveRecord::Base.connection.throw_away!
end
