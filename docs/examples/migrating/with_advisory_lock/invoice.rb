# frozen_string_literal: true

require "bundler/setup"
require "logger"
Bundler.require

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))

# Invoices have numbers without gaps, so only one process at a time may issue one.
class Invoice < ActiveRecord::Base
  def self.issue!(wait: 60)
    transaction do
      # The query cache could answer `maximum` with a number from before the lock.
      with_advisory_lock!("invoice-numbers", timeout_seconds: wait, transaction: true, disable_query_cache: true) do
        create!(number: maximum(:number).to_i + 1)
      end
    end
  end
end
