# frozen_string_literal: true

require_relative "helper"
require "pathname"

# What passes from one holder to the next: detached leases, fenced files and leadership.
class TestHandover < Minitest::Test
  include Measured

  def assert_invalid(pattern, &) = assert_match(pattern, assert_raises(Fencelock::InvalidArgumentError, &).message)

  def test_the_block_of_a_detached_lease_leaves_the_lock_taken
    first = nil
    text = lock(ttl: 600).synchronize { |lease| (first = lease).detach(keep: 900) }
    assert_equal [false, nil], [first.held?, first.lost_reason]
    assert_nil lock.try_acquire
    holder = @client.adopt(text, ttl: 60, label: "worker") { @client.inspect_lock("a").holders.first }
    assert_equal ["worker", 60], [holder.label, holder.ttl]
    assert_operator holder.fence, :>, first.fence
    assert_empty @client.inspect_lock("a").holders
    error = assert_raises(Fencelock::LockLostError) { @client.adopt(text) }
    assert_equal :refused, error.reason
    refute_includes error.full_message, text
  end

  def test_a_block_that_raises_after_a_detach_leaves_the_lock_taken
    text = nil
    assert_raises(IOError) { lock("ü", ttl: 600).synchronize { |lease| (text = lease.detach) && raise(IOError) } }
    assert_equal "ü", @client.adopt(text, &:name)
  end

  def test_a_detached_lease_is_over
    lease = lock(ttl: 600).acquire
    text = lease.detach
    %i[check renew detach release].each { |call| assert_raises(Fencelock::NotHeldError) { lease.public_send(call) } }
    assert_predicate @client.adopt(text, ttl: 600), :held?
  end

  def test_one_of_several_locks_is_detached
    text = @client.lock_all(lock("a", ttl: 600), lock("b", ttl: 600)).synchronize { |_, second| second.detach }
    assert_empty @client.inspect_lock("a").holders
    assert_equal "b", @client.adopt(text, &:name)
  end

  def test_the_block_releases_a_lease_that_could_not_be_detached
    lock(slots: 2, ttl: 600).synchronize { |lease| assert_raises(Fencelock::UnsupportedError) { lease.detach } }
    assert_empty @client.inspect_lock("a").holders
    lock(ttl: 600).synchronize { |lease| assert_invalid(/keep/) { lease.detach(keep: 0) } }
    assert_empty @client.inspect_lock("a").holders
  end

  def test_a_fenced_file_keeps_bytes_and_refuses_a_late_holder
    path = Pathname(@folder).realpath / "bericht-ü"
    late = lock(ttl: 600).synchronize { |lease| Fencelock::FencedFile.new(path, lease) }
    assert_equal [path.to_s.b, nil], [late.path.b, late.read]
    ["", "\0\xFF".b, "ü"].each do |content|
      late.replace(content)
      assert_equal content.b, late.read
    end
    file = lock(ttl: 600).synchronize { |lease| Fencelock::FencedFile.new(path.to_s, fence: lease.fence) }
    assert_equal "a", assert_raises(Fencelock::LockLostError) { late.replace("late") }.lock
    assert_equal "ü".b, file.read
  end

  def test_bad_input
    path = "#{@folder}/file"
    assert_invalid(/one holder/) { Fencelock::FencedFile.new(path) }
    assert_invalid(/fence is -1/) { Fencelock::FencedFile.new(path, fence: -1) }
    [nil, "#{path}\0"].each { |bad| assert_invalid(/the path/) { Fencelock::FencedFile.new(bad, fence: 1) } }
    assert_invalid(/NilClass/) { Fencelock::FencedFile.new(path, fence: 1).replace(nil) }
    assert_raises(Fencelock::NotHeldError) { Fencelock::FencedFile.new(path, lock.synchronize(&:itself)) }
    [nil, "", "\xFF"].each { |text| assert_raises(Fencelock::InvalidArgumentError) { @client.adopt(text) } }
  end

  def test_a_watch_is_an_enumerator
    election = @client.election("a", label: "me", ttl: 600, outlast_outage: true)
    leaders = election.watch
    with_timeout do
      assert_nil leaders.next
      election.campaign { |lease| assert_equal ["me", lease.fence], leaders.next.to_h.values_at(:label, :fence) }
      assert_nil leaders.next
    end
  end

  def test_a_watch_ends_by_break_an_exception_or_the_close
    election = @client.election("a")
    assert_equal [nil], election.watch.first(1)
    assert_raises(StopIteration) { election.watch { raise StopIteration } }
    [IOError, Fencelock::ClosedError].each do |error|
      seen = Thread::Queue.new
      watching = Thread.new { election.watch { |leader| seen << leader } }
      watching.report_on_exception = false
      with_timeout do
        assert_nil seen.pop
        Thread.pass until watching.stop?
        error == IOError ? watching.raise(error) : @client.close
        assert_raises(error) { watching.join }
      end
    end
  end
end
