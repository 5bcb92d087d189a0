# frozen_string_literal: true

require "stringio"
require_relative "servers"
require "fencelock/job_lock"

# The lock of a unique job, while other processes act between its requests.
class TestJobLock < Minitest::Test
  include Servers

  JOB_LOCK = Fencelock.const_get(:JobLock)

  def setup
    @client, @other = Array.new(2) { Fencelock.connect(Servers.url) }
    Fencelock.logger = nil
  end

  def teardown = [@client, @other].each(&:close)

  def job(id, client = @client, **options) = JOB_LOCK.new(client, name, id, **options)

  def enqueue(lock, delay = 0) = lock.enqueue(delay) && lock.reservation.confirm

  def holder = @other.inspect_lock(name).holders.first

  # Runs the block once, between the next inspection of @client and the request that follows it.
  def after_inspection(&action)
    pending = [action]
    @client.define_singleton_method(:inspect_lock) { |lock| super(lock).tap { pending.pop&.call } }
  end

  # Gives the lock to another job, as after an expiry.
  def pass_to_newer_job
    @other.force_release(name)
    @other.lock(name, label: "queued job newer", renew: false).acquire.abandon_to_token
  end

  def test_a_deleted_job_leaves_the_lock_that_a_newer_job_has_just_taken
    assert enqueue(job("older"))
    after_inspection { pass_to_newer_job }
    job("older").dequeue
    assert_equal "queued job newer", holder&.label, "[broken promise] the lock of another job was released"
  end

  def test_a_worker_leaves_the_lock_that_a_newer_job_has_just_taken
    assert enqueue(job("older"))
    after_inspection { pass_to_newer_job }
    assert job("older").run(nil, fetched: true) { assert_nil Fencelock.job_lease, "[broken promise] it took the lock" }
    assert_equal "queued job newer", holder.label
  end

  def test_a_worker_takes_the_lock_that_a_stopping_worker_has_just_returned
    assert enqueue(job("a"))
    stopping = job("a", @other).tap { |lock| lock.run(nil, fetched: true) { nil } }
    after_inspection { stopping.finish(again: true) }
    worker = job("a")
    assert worker.run(nil, fetched: true) { assert_predicate Fencelock.job_lease, :held? }
    worker.finish(again: false)
    assert_nil holder
  end

  # Only some replacements are quick enough to complete on the caller's thread.
  def test_a_job_keeps_its_lock_through_many_retries
    assert enqueue(job("a"))
    50.times do
      job("a").tap { |worker| worker.run(nil, fetched: true) { nil } }.finish(again: true)
      assert_equal "queued job a", holder&.label, "[broken promise] a job that awaits its retry has lost its lock"
    end
  end

  def test_an_enqueue_takes_only_the_lock_of_its_job
    names = []
    @client.define_singleton_method(:lock) { |lock, **options| super(lock, **options).tap { names << lock } }
    assert enqueue(job("a"))
    assert_equal [name], names
  end

  def test_no_part_of_a_delay_or_a_ttl_is_dropped
    [[:until_expired, 86_400, 7200], [:until_executed, 3600, 86_399], [:until_executed, 200_000, 0]]
      .each do |strategy, ttl, delay|
      assert enqueue(job("a", strategy:, ttl:), delay)
      assert_in_delta ttl + delay, holder.remaining, 100
      @other.force_release(name)
    end
  end

  def test_a_lock_of_many_days_is_short_until_its_job_is_stored
    assert job("a", ttl: 200_000).enqueue(0, 300)
    assert_operator holder.remaining, :<=, 300
  end

  def test_a_fetch_frees_the_lock_unless_its_job_returns_to_the_queue
    {proc {} => nil, proc { |_, lock| lock.run(nil, fetched: true) { nil } } => nil,
     proc { |fetch| fetch.returned = true } => "queued job a",
     proc { |_, lock| lock.requeue_for_retry(600) && lock.reservation.confirm } => "queued job a"}.each do |step, label|
      assert enqueue(job("a"))
      fetch = Fencelock.const_get(:JobFetch).new([lock = job("a")])
      fetch.run do
        assert_equal 30, holder.ttl, "the lock must end soon after a crash"
        step.call(fetch, lock)
      end
      assert_equal [label], [holder&.label]
      @other.force_release(name)
    end
  end

  def test_other_backends_refuse_or_report_what_they_cannot_keep
    client = Fencelock.connect("file:#{Servers.folder}/long")
    assert_raises(Fencelock::InvalidArgumentError) { job("a", client, ttl: 200_000).enqueue(0) }
    Fencelock.logger = Logger.new(log = StringIO.new, level: :warn)
    assert enqueue(job("a", client, strategy: :until_expired), 600)
    assert_in_delta 86_400, client.inspect_lock(name).holders.first.remaining, 100
    assert_match(/ends after 24 h/, log.string)
  ensure
    client&.close
  end

  def test_a_failed_job_keeps_its_lock_without_a_loss
    assert enqueue(job("a"))
    Fencelock.logger = Logger.new(log = StringIO.new, level: :warn)
    job("a").tap { |lock| lock.run(nil, fetched: true) { nil } }.finish(again: true)
    assert_equal "queued job a", holder.label
    assert_operator holder.remaining, :>, 86_000
    assert_empty log.string
  end

  def test_a_stopping_worker_leaves_no_lock_for_a_job_that_another_has_just_finished
    assert enqueue(job("a"))
    stopping = job("a").tap { |lock| lock.run(nil, fetched: true) { nil } }
    finish_elsewhere = -> { job("a", @other).tap { |lock| lock.run(nil, fetched: true) { nil } }.finish(again: false) }
    stopping.lease.define_singleton_method(:abandon_for) { |seconds| super(seconds).tap { finish_elsewhere.call } }
    stopping.finish(again: true)
    assert_nil holder
  end
end
