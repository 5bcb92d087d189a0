# frozen_string_literal: true

require_relative "helper"
require "set"

# Calls that can only be mistakes, and the similar ones that have to keep working.
class TestMistakes < Minitest::Test
  include Measured

  def assert_deadlock(&) = assert_match(/"a".*wait for itself/, assert_raises(Fencelock::WouldDeadlockError, &).message)

  def test_a_collection_is_no_name
    [%w[a b], Set["a"], {id: 1}, 1..3, %w[a].each].each do |names|
      calls = [-> { lock(names) }, -> { @client.election(names) }, -> { @client.every(names, 60) { nil } }]
      calls.each { |call| assert_match(/lock_all/, assert_raises(Fencelock::InvalidArgumentError, &call).message) }
    end
    key = Struct.new(:id) { def to_s = "order-#{id}" }
    assert_equal "order-7", lock(key.new(7)).name
    assert @client.once("a", [2026, 12]) { nil }
  end

  def test_a_nested_wait_is_refused
    other = Fencelock.connect("file:#{@folder}/locks")
    waits = [lock, lock(shared: true), @client.lock_all("b", "a"), other.lock("a")]
    lock.synchronize { waits.each { |inner| assert_deadlock { inner.acquire } } }
    @client.lock_all("b", "a").with_locks { lock("c").synchronize { assert_deadlock { lock.synchronize { nil } } } }
    @client.once("a", "1") { assert_deadlock { @client.once("a", "1") { nil } } }
    assert_empty @client.list("?")
  ensure
    other.close
  end

  def test_a_nested_wait_with_a_timeout_is_also_rescued_as_a_timeout
    errors = [LONG_TIME, nil].map do |timeout|
      lock.synchronize { assert_raises(Fencelock::WouldDeadlockError) { lock.acquire(timeout:) } }
    end
    assert_equal errors.take(1), errors.grep(Fencelock::AcquireTimeoutError)
    assert_nil errors.first.holder
  end

  def test_a_nested_request_that_does_not_wait_for_itself_works
    lock.synchronize do |lease|
      assert_nil lock.try_acquire
      assert @client.once("a", "1") { assert @client.once("a", "2") { nil } }
      lease.release
      lock.synchronize { nil }
    end
    lock(shared: true).synchronize { lock(shared: true).synchronize { assert_deadlock { lock.acquire } } }
    slots = lock(slots: 2)
    slots.synchronize { slots.synchronize { assert_deadlock { slots.acquire } } }
  end

  def test_another_fiber_and_a_plain_lease_cause_a_wait
    wait = -> { assert_instance_of(Fencelock::AcquireTimeoutError, assert_raises { lock.acquire(timeout: 0.01) }) }
    lock.synchronize { Fiber.new { wait.call }.resume }
    lock.acquire
    wait.call
  end

  def test_no_error_shows_the_password_of_a_connection_string
    ["host:6380,password=secret,ssl=True", "Server=db;Password=secret", "host=db password=secret",
     "redis:/:secret@host", "redis//user:secret@host", ["redis://:secret@host"]].each do |target|
      error = assert_raises(Fencelock::InvalidArgumentError) { Fencelock.connect(target, lazy: true) }
      refute_includes error.full_message + error.inspect + error.cause.inspect, "secret"
    end
  end
end
