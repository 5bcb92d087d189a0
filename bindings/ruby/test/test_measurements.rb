# frozen_string_literal: true

require_relative "helper"
require "active_support"
require "json"
require "stringio"

# Measurements, notifications and the fields of the log.
class TestMeasurements < Minitest::Test
  include Measured

  def teardown
    @subscriptions&.each(&:unsubscribe)
    @notified&.each { |subscriber| ActiveSupport::Notifications.unsubscribe(subscriber) }
    super
  end

  # Returns a queue of the series of this test's group.
  def listen
    received = Thread::Queue.new
    (@subscriptions ||= []) << Fencelock::Measurements.subscribe do |taken|
      taken.each { |series| received << series if series.attributes["fencelock.group"] == group }
    end
    received
  end

  def notified(event)
    received = Thread::Queue.new
    (@notified ||= []) << ActiveSupport::Notifications.subscribe(event) { |*, payload| received << payload }
    received
  end

  def all(queue) = Array.new(queue.size) { queue.pop }

  def values(all, name) = all.select { |series| series.instrument.name == name }.flat_map(&:values)

  def next_of(received, name)
    with_timeout { loop { received.pop.then { |series| return series if series.instrument.name == name } } }
  end

  def run_ruby(code) = IO.popen(["ruby", "-I#{__dir__}/../lib", "-rfencelock", "-e", code], &:read)

  def test_every_listener_gets_all_series_even_if_another_fails
    Fencelock.logger = Logger.new(log = StringIO.new)
    @subscriptions = [Fencelock::Measurements.subscribe { Fencelock::Measurements.flush || raise("no paper") }]
    listeners = [listen, listen]
    2.times { lock.synchronize { Fencelock::Measurements.flush } }
    assert_equal([2, 2], listeners.map { |received| values(all(received), "fencelock.acquires").sum })
    assert_equal 1, log.string.scan("no paper").size
  end

  def test_a_later_listener_also_gets_the_zero_counters
    listen
    lock.synchronize { nil }
    received = all(listen)
    assert_equal [0] * 6, values(received, "fencelock.losses")
    assert_empty values(received, "fencelock.acquires")
  end

  def test_a_forked_process_collects_its_own_measurements_periodically
    received = listen
    lock.synchronize do
      output = forked do
        received.clear
        3.times { lock("b").synchronize { nil } }
        count = 0
        count += next_of(received, "fencelock.acquires").values.first while count < 3
        count
      end
      assert_equal "3.0", output
    end
  end

  def test_measurements_are_flushed_at_exit
    assert_equal "[1.0]", run_ruby(<<~RUBY)
      Fencelock::Measurements.subscribe do |taken|
        taken.each { |series| print series.values if series.instrument.name == "fencelock.acquires" }
      end
      Fencelock.connect("memory:").lock("a").synchronize { nil }
    RUBY
  end

  def test_nothing_is_measured_without_a_subscriber
    assert_equal '[["fencelock-events"], []]', run_ruby(<<~RUBY)
      require "active_support"
      Fencelock.connect("memory:").lock("a").synchronize do
        print [Thread.list.filter_map(&:name).grep(/fencelock/), FencelockCalls.take_measurements]
      end
    RUBY
  end

  def test_each_acquire_is_a_notification
    received = notified("acquire.fencelock")
    first, last = acquire_in_each_way
    payloads = all(received)
    assert_equal(%w[acquired busy acquire_timeout cancelled acquired], payloads.map { |payload| payload[:outcome] })
    assert_equal({lock: "a", group:, outcome: "acquired", fence: first.fence, waited: 0}, payloads.first)
    assert_equal([2], payloads.each_index.select { |index| payloads[index][:exception] })
    assert_operator last.waited, :>, 0
    assert_equal last.waited, payloads.last[:waited]
  end

  def test_a_subscriber_that_fails_leaves_no_lock_taken
    @notified = [ActiveSupport::Notifications.subscribe("acquire.fencelock") { raise "no paper" }]
    assert_raises(RuntimeError) { lock(ttl: LONG_TIME).acquire }
    with_timeout { Thread.pass until @client.inspect_lock("a").holders.empty? }
  end

  def test_each_loss_is_one_notification
    received = notified("lost.fencelock")
    lock.synchronize { nil }
    leases = @client.lock_all(lock, lock("b")).acquire
    leases.each do |lease|
      @client.force_release(lease.name)
      assert_equal({lock: lease.name, group:, fence: lease.fence, reason: :refused}, with_timeout { received.pop })
      assert_raises(Fencelock::LockLostError) { lease.release }
    end
    assert_raises(Fencelock::LockLostError) { lock.synchronize { @client.force_release("a") } }
    assert_equal "a", with_timeout { received.pop }[:lock]
    both = @client.lock_all(lock, lock("b"))
    assert_raises(Fencelock::LockLostError) { both.synchronize { @client.force_release("b") } }
    assert_equal "b", with_timeout { received.pop }[:lock]
    assert_empty received
  end

  def test_a_subscriber_of_losses_keeps_no_forgotten_lease_alive
    notified("lost.fencelock")
    leases = ObjectSpace::WeakMap.new
    Thread.new { 20.times { |number| leases[number] = lock(number).acquire } }.join
    with_timeout { GC.start || sleep(0.1) until leases.keys.size < 20 }
    assert_equal 20, @client.list.size
  end

  def test_measurements_are_notifications_while_they_have_a_subscriber
    received = notified("measurements.fencelock")
    lock.synchronize { nil }
    Fencelock::Measurements.flush
    assert_equal [1], values(all(received).flat_map { |payload| payload[:series] }, "fencelock.acquires")
    ActiveSupport::Notifications.unsubscribe(@notified.pop)
    Fencelock::Measurements.flush
    lock.synchronize { nil }
    assert_empty(FencelockCalls.take_measurements.select { |series| series.name == "fencelock.acquires" })
  end

  def test_a_formatter_finds_the_fields_of_a_message
    messages = Thread::Queue.new
    Fencelock.logger = Logger.new(StringIO.new, level: :warn, formatter: ->(*, message) { (messages << message) && "" })
    lease = lock("ä b").acquire
    @client.force_release("ä b")
    message = with_timeout { Enumerator.produce { messages.pop }.find { |one| one.text == "lease lost" } }
    assert_equal({lock: "ä b", reason: "refused", fence: lease.fence}, message.fields.except(:held_ms))
    assert_kind_of Integer, message.fields[:held_ms]
    assert_match(/\A\["lease lost lock=/, JSON.generate([message]))
  end

  def test_a_wrong_group_is_refused
    error = assert_raises(Fencelock::InvalidArgumentError) { @client.lock("a", group: "x" * 65).acquire }
    assert_match(/group has 65 bytes/, error.message)
  end
end
