# frozen_string_literal: true

require_relative "helper"
require "set"
require "stringio"

# The smallest scheduler of fibers: they can wait for a queue or a mutex.
class Scheduler
  def initialize
    @ready = Queue.new
    @fibers = []
  end

  def fiber(&) = Fiber.new(blocking: false, &).tap { |fiber| @fibers << fiber }.tap(&:resume)

  def block(_blocker, _timeout = nil) = Fiber.yield

  def kernel_sleep(_time = nil) = Fiber.yield

  def unblock(_blocker, fiber) = @ready << fiber

  def io_wait(io, events, timeout) = Fiber.new(blocking: true) { io.wait(events, timeout) && events }.resume

  def close = (@ready.pop.resume(true) while @fibers.any?(&:alive?))
end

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

  def test_a_wait_that_stops_the_fiber_of_the_holder_is_refused
    rows = -> { Enumerator.new { |out| lock.synchronize(timeout: 5) { out << 1 << 2 } } }
    lock.synchronize { assert_deadlock { rows.call.next } }
    unfinished = rows.call.tap(&:next)
    assert_deadlock { lock.acquire(timeout: 5) }
    loop { unfinished.next }
    assert(lock.synchronize { true })
  end

  def test_fibers_of_a_scheduler_wait_for_each_other
    order = []
    Thread.new do
      Fiber.set_scheduler(Scheduler.new)
      Fiber.schedule { lock.synchronize { order << :first.tap { await_queue } } }
      Fiber.schedule { lock.synchronize { order << :second } }
    end.join
    assert_equal %i[first second], order
  end

  # Lets other fibers run until one waits. It asks from another thread, as `inspect_lock` needs a scheduler with I/O.
  def await_queue = Queue.new.tap { |queue| Thread.new { queue << await_waiter } }.pop

  def test_another_thread_and_a_plain_lease_cause_a_wait
    wait = -> { assert_instance_of(Fencelock::AcquireTimeoutError, assert_raises { lock.acquire(timeout: 0.01) }) }
    lock.synchronize { Thread.new(&wait).join }
    lock.acquire
    wait.call
  end

  def test_a_connection_string_in_another_place_shows_no_password
    Fencelock.logger = Logger.new(log = StringIO.new)
    ["redis://user:secret@host", "host=db password=secret", "Server=db;Pwd=secret"].each do |text|
      lease = lock(text, label: text).acquire
      calls = [-> { lock(text).acquire(timeout: 0.01) }, -> { lock.acquire(timeout: text) }, -> { lock(ttl: text) },
               -> { lock(slots: text) }, -> { @client.adopt(text) }, -> { @client.lock_all(text, text).acquire }]
      %i[connect_timeout danger_accept_unsafe_server tls_min_version tls_server_name tls_cert_file].each do |option|
        calls << -> { Fencelock.connect("rediss://127.0.0.1:1", lazy: true, option => text) }
      end
      shown = calls.map { |call| assert_raises(&call).full_message }
      shown += [lease, lock(text), @client.lock_all(text), @client.election(text)].map(&:inspect)
      @client.force_release(text)
      shown << assert_raises(Fencelock::LockLostError) { lease.renew }.message
      assert_empty shown.grep(/secret/)
    end
    with_timeout { sleep 0.001 until log.string.include?("lease lost") }
    refute_includes log.string, "secret"
  end

  def test_no_error_shows_the_password_of_a_connection_string
    ["host:6380,password=secret,ssl=True", "Server=db;Password=secret", "host=db password=secret",
     "redis:/:secret@host", "redis//user:secret@host", ["redis://:secret@host"]].each do |target|
      error = assert_raises(Fencelock::InvalidArgumentError) { Fencelock.connect(target, lazy: true) }
      refute_includes error.full_message + error.inspect + error.cause.inspect, "secret"
    end
  end
end
