require_relative "serving"

class Invoice < ActiveRecord::Base
  self.table_name = "invoice"
  # Makes the example's write depend on what it has read.
  before_update { self.total += 5 }
end

locks = Fencelock.connect(ENV.fetch("DATABASE_URL"))
serve do
  invoice = Invoice.find(17) # as a before_action does
  lease = locks.lock("invoice-17").acquire
  begin
    Invoice.transaction do
      Invoice.find(invoice.id).update!(paid: true) # the acquire has cleared the query cache, so this reads the current row
      Invoice.connection.execute(Invoice.sanitize_sql(["SELECT fencelock.check(?, ?)", lease.name, lease.fence]))
    end
  ensure
    suppress(Fencelock::Error) { lease.release }
  end
end
locks.close
