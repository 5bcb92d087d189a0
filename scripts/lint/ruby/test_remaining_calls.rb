# frozen_string_literal: true

require_relative "../../../bindings/ruby/test/helper"

# Calls the public methods that otherwise only the conformance scenarios call, so that RBS sees their values.
class TestRemainingCalls < Minitest::Test
  include Measured

  def test_locks_together
    both = @client.lock_all(lock("a"), [lock("b")])
    assert_equal(%w[a b], both.synchronize(timeout: 5) { |*leases| leases.map(&:name) })
    held = both.acquire
    assert_nil both.try_acquire
    held.each(&:release)
    assert_equal 2, both.try_acquire.each(&:release).size
  end

  def test_election
    election = @client.election("leader", label: "me", ttl: 60)
    assert_nil election.leader
    assert_equal("me", election.campaign { election.leader.label })
    election.campaign.release
  end

  def test_once
    assert(@client.once("job", "today", keep: 60, &:check))
    refute(@client.once("job", "today", keep: 60, timeout: 5, &:check))
  end

  def test_lease_and_its_holder
    lease = lock(slots: 2, ttl: 60).acquire
    lease.renew
    holder = @client.inspect_lock("a").holders.first
    assert_equal [lease.fence, lease.slot, 60.0, false], [holder.fence, holder.slot, holder.ttl, holder.foreign]
    assert_equal [0, nil], [lease.replicas, lease.lost_reason]
    [holder.remaining, lease.remaining, holder.id.size].each { |value| assert_predicate value, :positive? }
    assert @client.force_release("a")
  end

  def test_shared_client
    Fencelock.client = @client
    assert_same @client, Fencelock.client
  end
end
