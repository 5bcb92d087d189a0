# frozen_string_literal: true

require_relative "databases"
require "active_job"
require "active_support/all"

ActiveJob::Base.logger = Logger.new(nil)
ActiveRecord::Base.connection_pool.with_connection do |connection|
  connection.create_table(:items) { |table| table.integer(:stock) }
  connection.create_table(:orders) { |table| table.integer(:item_ids, array: true) && table.timestamps }
end
Fencelock.client = "memory:examples"

class ApplicationRecord < ActiveRecord::Base
  self.abstract_class = true
end

class ApplicationJob < ActiveJob::Base; end

class Item < ApplicationRecord; end

%w[rails_checkout rails_cleanup_job rails_test].each { |name| require_relative "../examples/#{name}" }

# The manual's examples for Rails. Its example of a test runs in this process, too.
class TestRailsExamples < ActiveSupport::TestCase
  include Databases
  include Watchdog

  def test_simultaneous_checkouts_lose_no_update
    ids = Array.new(2) { Item.create!(stock: 100).id }
    threads = Array.new(6) do |index|
      # The request has read the items before, and has them in its query cache.
      start_thread { Item.cache { 5.times { ids.each { Item.find(_1) } && Order.check_out!(ids.rotate(index)) } } }
    end
    threads.each(&:join)
    assert_equal [70, 70], Item.where(id: ids).pluck(:stock)
  end

  def test_the_cleanup_runs_again_after_a_rollback
    old = Order.create!(created_at: 2.years.ago)
    Order.transaction { CleanupJob.perform_now.then { raise ActiveRecord::Rollback } }
    assert Order.exists?(old.id)
    Order.transaction { CleanupJob.perform_now }
    refute Order.exists?(old.id)
  end

  def test_the_recipes_for_leaders_and_passing_work_inside_a_transaction
    client = Fencelock.client
    Order.transaction do
      assert_equal 1, Array.new(2) { client.election("leader").campaign { Order.count && _1.fence } }.uniq.size
      text = client.lock("passed").synchronize(&:detach)
      client.adopt(text) { |lease| assert_predicate lease, :held? }
    end
    assert_empty client.list
  end
end
