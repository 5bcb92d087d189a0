# frozen_string_literal: true

require_relative "../invoice"
require "minitest/autorun"

class InvoiceTest < Minitest::Test
  def setup = Invoice.connection.create_table(:invoices, force: true) { |table| table.integer :number }

  def thread(&) = Thread.new { Invoice.connection_pool.with_connection(&) }

  def test_numbers_have_no_gaps_and_no_repeats
    Array.new(4) { thread { 10.times { Invoice.issue! } } }.each(&:join)
    assert_equal (1..40).to_a, Invoice.order(:number).pluck(:number)
  end

  def test_a_number_in_the_query_cache_is_not_issued_again
    Invoice.cache do
      assert_nil Invoice.maximum(:number)
      thread { Invoice.issue! }.join
      assert_equal 2, Invoice.issue!.number
    end
  end

  def test_a_caller_gives_up
    Invoice.with_advisory_lock("invoice-numbers") do
      assert_equal "invoice-numbers", Invoice.current_advisory_lock
      thread { assert_raises(WithAdvisoryLock::FailedToAcquireLock) { Invoice.issue!(wait: 0) } }.join
    end
    refute Invoice.advisory_lock_exists?("invoice-numbers")
  end
end
