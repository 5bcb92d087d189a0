require_relative "serving"

class Invoice < ActiveRecord::Base
  self.table_name = "invoice"
  # Makes the example's write depend on what it has read.
  before_update { self.total += 5 }
end

locks = Fencelock.connect(ENV.fetch("DATABASE_URL"))
serve do
  Invoice.find(17) # as a before_action does
  # EXAMPLE
end
locks.close
