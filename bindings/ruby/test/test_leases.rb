# frozen_string_literal: true

require_relative "helper"
require "socket"
require "uri"

# Tests a held set, as far as the scenarios of all languages can't.
class TestLeases < Minitest::Test
  include Measured

  def locks = @client.lock_all(%w[a b c].map { lock(_1, ttl: LONG_TIME) })

  def lose(lease)
    @client.force_release(lease.name)
    assert_raises(Fencelock::LockLostError) { lease.renew }
  end

  def test_a_set_is_an_array_that_answers_for_the_leases_that_are_left
    leases = locks.acquire
    assert_equal %w[a b c], leases.map(&:name)
    leases.shift.release
    leases.pop
    leases.freeze.check
    assert_equal [true, nil], [leases.held?, leases.lost_reason]
    assert_predicate leases.remaining, :positive?
    leases.dup.release
    assert_empty @client.list
    refute_predicate leases, :held?
    assert_raises(Fencelock::NotHeldError) { leases.check }
    assert_raises(Fencelock::NotHeldError) { leases.release }
  end

  def test_a_release_frees_the_other_locks_after_a_loss
    leases = locks.try_acquire
    lose(leases[0])
    assert_equal "a", assert_raises(Fencelock::LockLostError) { leases.release }.lock
    assert_empty @client.list
    assert_equal [:refused, :refused, nil], [leases, leases[0], leases[1]].map(&:lost_reason)
  end

  def test_each_lease_knows_a_loss_that_only_the_release_has_found
    IO.popen([ENV.fetch("FENCELOCK_TESTSERVER")], "r+") do |server|
      url = URI(server.gets.chomp)
      client = Fencelock.connect(url.to_s)
      leases = client.lock_all(%w[a b c].map { client.lock(_1, ttl: LONG_TIME) }).acquire
      TCPSocket.open(url.host, url.port) { |redis| redis.write("DEL a c\r\n") && assert_equal(":2\r\n", redis.gets) }
      assert_raises(Fencelock::LockLostError) { leases.release }
      assert_equal [:refused, nil, :refused], leases.map(&:lost_reason)
      client.close
    end
  end

  def test_a_late_callback_gets_each_loss_even_if_it_raises
    names = Thread::Queue.new
    reasons = Thread::Queue.new
    leases = locks.acquire
    lose(leases[2])
    leases.on_lost { |_, name| (names << name) && raise("no paper") }.on_lost(&reasons.method(:push))
    lose(leases[0])
    assert_equal [%w[c a], %i[refused refused]], ([names, reasons].map { [_1.pop, _1.pop] })
  end

  def test_a_scope_reports_a_loss_whose_lease_its_block_has_released
    lost = assert_raises(Fencelock::LockLostError) do
      locks.with_locks do |leases|
        lose(leases[1])
        assert_raises(Fencelock::LockLostError) { leases[1].release }
      end
    end
    assert_equal ["b", nil], [lost.lock, lost.cause]
  end

  def test_a_scope_that_is_left_early_releases
    assert_raises(RuntimeError) { locks.with_locks { raise "no paper" } }
    assert_equal(:paid, locks.with_locks { break :paid })
    assert_equal(:paid, locks.with_locks { |leases| leases.release || :paid })
  end

  def test_a_set_is_released_in_a_signal_handler
    leases = locks.acquire
    before = trap("USR1") { leases.release }
    Process.kill("USR1", Process.pid)
    locks.with_locks { refute_predicate leases, :held? }
  ensure
    trap("USR1", before || "DEFAULT")
  end

  def test_a_set_with_a_callback_is_forgotten_after_its_release_also_lease_by_lease
    [:release.to_proc, ->(leases) { leases.values_at(1, 0, 2).each(&:release) }].each do |release|
      release.call(locks.acquire.on_lost { nil })
      assert_empty @client.events.instance_variable_get(:@set_watches)
    end
  end

  def test_names_stand_for_locks
    names = @client.lock_all("a", [:b, 3], lock("d")).with_locks { |leases| leases.map(&:name) }
    assert_equal %w[a b 3 d], names
  end

  def test_a_block_that_would_get_only_the_first_lease_is_refused
    error = assert_raises(Fencelock::InvalidArgumentError) { locks.synchronize { |leases| flunk "got #{leases.name}" } }
    assert_includes error.message, "with_locks"
    assert_empty @client.list
    assert_equal("a", locks.synchronize { |first, *| first.name })
    assert_equal("a", @client.lock_all("a").synchronize { |only| only.check || only.name })
  end

  def test_a_block_that_would_be_skipped_is_bad_input
    calls = [[locks, :acquire], [locks, :try_acquire], [Fencelock, :connect, "memory:"], [Fencelock, :fenced, nil]]
    calls += %i[lock lock_all election].map { [@client, _1, "a"] }
    calls.each do |receiver, *call|
      assert_match "takes no block", assert_raises(ArgumentError) { receiver.public_send(*call) { nil } }.message
    end
    assert_empty @client.list
  end

  def test_the_error_for_bad_input_does_not_grow_with_the_set
    error = assert_raises(Fencelock::InvalidArgumentError) { @client.lock_all(Array.new(1000) { lock(_1) }, nil) }
    assert_operator error.message.size, :<, 100
    assert_raises(Fencelock::InvalidArgumentError) { @client.lock_all([]) }
    assert_raises(Fencelock::InvalidArgumentError) { @client.lock_all("a", "a").acquire }
  end
end
