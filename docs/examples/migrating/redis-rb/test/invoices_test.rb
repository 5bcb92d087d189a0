# frozen_string_literal: true

require "minitest/autorun"
require_relative "../invoices"

class InvoicesTest < Minitest::Test
  def setup = REDIS.flushdb

  def test_no_charge_is_lost
    Array.new(4) { Thread.new { 25.times { charge(17, 1) } } }.each(&:join)
    assert_equal "100", REDIS.get("total-17")
  end

  def test_a_lock_of_another_library_counts
    REDIS.set("invoice-17", "token", nx: true, px: 60_000)
    assert_nil LOCKS.lock("invoice-17").try_acquire
  end
end
