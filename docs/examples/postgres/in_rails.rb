require "active_record"
require "fencelock"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))

class Invoice < ActiveRecord::Base
  self.table_name = "invoice"
end

locks = Fencelock.connect(ENV.fetch("DATABASE_URL"))
# EXAMPLE
locks.close
