require_relative "serving"

class Invoice < ActiveRecord::Base
  self.table_name = "invoice"

  def pay!(fence:)
    transaction do
      update!(total: total + 5)
      self.class.connection.execute(self.class.sanitize_sql(["SELECT fencelock.check(?, ?)", "invoice-#{id}", fence]))
    end
  end
end

Fencelock.client = ENV.fetch("DATABASE_URL")
serve do
  invoice = Invoice.find(17) # as a before_action does
  # EXAMPLE
end
